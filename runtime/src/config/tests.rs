use super::*;
use proptest::prelude::*;
use std::net::SocketAddr;

/// The error report for `text` after `read` has consumed it.
fn report(text: &str, read: impl FnOnce(&ConfigSection)) -> String {
    report_with(SettingFlags::default(), text, read)
}

fn report_with(flags: SettingFlags, text: &str, read: impl FnOnce(&ConfigSection)) -> String {
    let reader = ConfigReader::parse("gw.toml", text).unwrap().with_flags(flags);
    read(reader.root());
    reader.finish().err().map(|errors| errors.to_string()).unwrap_or_default()
}

#[test]
fn all_errors_are_reported_together_with_line_numbers() {
    let text = "cluster = \"iad\"\n\nlisten = \"localhost\"\nidle = 15\n\n[limits]\n# a comment\n\
        streems = 100\nconnections = -1\n";
    let said = report(text, |top| {
        assert_eq!(top.required::<String>("cluster").as_deref(), Some("iad"));
        assert_eq!(top.required::<SocketAddr>("listen"), None);
        assert_eq!(top.optional::<ConfigDuration>("idle"), None);
        assert_eq!(top.required::<String>("node"), None);
        let limits = top.table("limits");
        assert_eq!(limits.or("streams", 7), 7);
        assert_eq!(limits.or("connections", 8u32), 8);
    });
    let lines: Vec<&str> = said.lines().collect();
    assert_eq!(lines.len(), 5, "{said}");
    assert!(lines[0].starts_with("gw.toml:3: listen = \"localhost\": expected IP:PORT"), "{said}");
    assert!(lines[1].starts_with("gw.toml:4: idle = 15: time unit needed"), "{said}");
    assert_eq!(lines[2], "gw.toml:8: limits.streems: unknown key, did you mean \"streams\"?");
    assert_eq!(
        lines[3],
        "gw.toml:9: limits.connections = -1: expected an integer from 0 to 4294967295"
    );
    assert_eq!(lines[4], "gw.toml: node: required, but missing");
}

#[test]
fn every_syntax_error_is_listed() {
    let errors = ConfigReader::parse("gw.toml", "a = here\nb = 1\nd = = 2\n").unwrap_err();
    let lines: Vec<Option<usize>> = errors.errors.iter().map(|mistake| mistake.line).collect();
    assert_eq!(lines, [Some(1), Some(3)], "{errors}");
    assert!(errors.to_string().starts_with("gw.toml:1: not valid TOML: "), "{errors}");
    assert_eq!(ConfigReader::parse("x", &"?\n".repeat(1000)).unwrap_err().errors.len(), 20);
    let twice = ConfigReader::parse("gw.toml", "a = 1\nb = 2\na = 3\n").unwrap_err();
    assert_eq!(twice.errors[0].line, Some(3), "{twice}");
}

#[test]
fn values_parse_by_their_type() {
    let text = "count = 0x10\nratio = 1.5\non = true\nname = \"x\"\nbig = \
        18_446_744_073_709_551_615\nwait = \"15s\"\n";
    let said = report(text, |top| {
        assert_eq!(top.optional("count"), Some(16u16));
        assert_eq!(top.optional("ratio"), Some(1.5f64));
        assert_eq!(top.optional("on"), Some(true));
        assert_eq!(top.optional("name"), Some("x".to_owned()));
        assert_eq!(top.optional("big"), Some(u64::MAX));
        assert_eq!(top.optional("wait"), Some(ConfigDuration::from_secs(15)));
    });
    assert_eq!(said, "");
}

#[test]
fn each_item_of_a_list_is_checked() {
    let said = report("listen = [\n  \"127.0.0.1:1\",\n  \"nonsense\",\n]\none = 5\n", |top| {
        assert_eq!(top.list::<SocketAddr>("listen"), ["127.0.0.1:1".parse().unwrap()]);
        assert_eq!(top.list::<u8>("one"), [5]);
        assert!(top.list::<u8>("none").is_empty());
    });
    assert!(said.starts_with("gw.toml:3: listen[1] = \"nonsense\": expected IP:PORT"), "{said}");
}

#[test]
fn tables_and_arrays_of_tables_are_checked_recursively() {
    let text = "[[route]]\nto = \"a\"\n[[route]]\nto = \"b\"\nweigth = 2\n[labels]\napp = \"x\"\n\
        [other]\nx = 1\n";
    let said = report(text, |top| {
        let routes = top.tables("route");
        let read = routes
            .iter()
            .map(|route| (route.required::<String>("to").unwrap(), route.or("weight", 1)));
        assert_eq!(read.collect::<Vec<_>>(), [("a".to_owned(), 1), ("b".to_owned(), 1)]);
        assert_eq!(top.table("labels").required::<String>("app").unwrap(), "x");
    });
    assert_eq!(
        said,
        "gw.toml:5: route[1].weigth: unknown key, did you mean \"weight\"?\ngw.toml:8: other: \
         unknown key, valid keys are labels, route"
    );
}

#[test]
fn a_value_of_the_wrong_shape_is_an_error() {
    let said = report("limits = 5\nname = [\"a\"]\nroute = [1]\n", |top| {
        assert_eq!(top.table("limits").or("streams", 1), 1);
        assert_eq!(top.optional::<String>("name"), None);
        assert!(top.tables("route").is_empty());
    });
    let expected = "gw.toml:1: limits = 5: expected a table [limits]\ngw.toml:2: name = [\"a\"]: \
        expected a single value, not an array\ngw.toml:3: route[0] = 1: expected an array of \
        tables [[route]]";
    assert_eq!(said, expected);
}

#[test]
fn flags_win_and_the_file_is_still_checked() {
    let flags = [("listen", "127.0.0.1:9"), ("zone", "flag"), ("more", "3")].into();
    let text = "listen = \"bad\"\nname = 'file'\nzone = 'file'\nports = [1, 2]\nmore = [1, 2]";
    let said = report_with(flags, text, |top| {
        let flag: SocketAddr = "127.0.0.1:9".parse().unwrap();
        assert_eq!(top.merged("listen"), Some(flag));
        assert_eq!(top.merged::<String>("name").as_deref(), Some("file"));
        assert_eq!(top.merged::<String>("zone").as_deref(), Some("flag"));
        assert_eq!(top.merged_list::<u16>("more"), [3]);
        assert_eq!(top.merged_list::<u16>("ports"), [1, 2]);
    });
    assert!(said.starts_with("gw.toml:1: listen = \"bad\": "), "{said}");
    assert_eq!(said.lines().count(), 1);
}

#[test]
fn an_invalid_flag_is_reported_by_name_and_not_as_missing() {
    let flags = [("listen", "nowhere"), ("idle", "15s")].into();
    let said = report_with(flags, "a = 1\nlist = [\"x\"]\n", |top| {
        assert_eq!(top.flag::<SocketAddr>("listen"), None);
        assert_eq!(top.flag::<ConfigDuration>("idle"), Some(ConfigDuration::from_secs(15)));
        assert_eq!(top.optional::<u8>("a"), Some(1));
        assert!(top.list::<u8>("list").is_empty());
        assert!(top.is_rejected("listen") && top.is_rejected("list"));
        assert!(!top.is_rejected("a") && !top.is_rejected("lis") && !top.is_rejected("idle"));
    });
    let expected = "gw.toml:2: list[0] = \"x\": expected an integer from 0 to 255\nconfiguration: \
        --listen \"nowhere\": expected IP:PORT, with an IPv6 address in brackets: 0.0.0.0:7443 or \
        [::]:7443";
    assert_eq!(said, expected);
}

#[test]
fn a_value_quoted_in_the_error_is_not_repeated() {
    let said = report("name = \"IAD\"\n", |top| {
        top.reject("name", "invalid name \"IAD\": use small letters");
    });
    assert!(said.starts_with("gw.toml:1: name: invalid name \"IAD\": use small letters"), "{said}");
}

#[test]
fn without_a_file_errors_name_no_file() {
    let reader = ConfigReader::open(None).unwrap();
    let value = reader.required::<String>("state_dir");
    let errors = reader.build(value).unwrap_err();
    let expected = "configuration: state_dir: required, but missing";
    assert_eq!(errors.to_string(), expected);
    assert_eq!(ConfigReader::empty().build(Some(7)), Ok(7));
    assert_eq!(ConfigReader::empty().build(None::<u8>).unwrap_err().errors.len(), 1);
}

#[test]
fn secrets_stay_out_of_the_report() {
    let said = report("pin = \"hunter2\"\ntokn = \"hunter2\"\nlist = [\"hunter2\"]\n", |top| {
        assert_eq!(top.secret::<u32>("pin"), None);
        assert_eq!(top.secret::<String>("token"), None);
        assert_eq!(top.secret::<String>("list"), None);
    });
    assert_eq!(said.lines().count(), 3);
    assert!(!said.contains("hunter2"), "{said}");
}

#[test]
fn a_rejected_secret_or_a_misplaced_token_is_not_shown() {
    let text = "token = 'hunter2'\nport = 'cwj1_hunter2'\ncwj1_hunter2 = 1";
    let said = report_with([("token", "hunter2")].into(), text, |top| {
        assert_eq!(top.flag::<Secret<u8>>("token"), None);
        assert!(top.secret::<String>("token").is_some());
        top.reject("token", "damaged");
        assert_eq!(top.optional::<u16>("port"), None);
    });
    assert!(said.starts_with("gw.toml:1: token: damaged\n"), "{said}");
    assert!(said.lines().count() == 4 && !said.contains("hunter2"), "{said}");
}

#[test]
fn syntax_errors_do_not_quote_the_file() {
    for text in ["a = hunter2", "a = \"hunter2", "hunter2", "a = 'x' hunter2", "a = \"\\hunter2\""]
    {
        let said = ConfigReader::parse("gw.toml", text).unwrap_err().to_string();
        assert!(!said.contains("unter2"), "{said}");
    }
}

#[test]
fn a_byte_order_mark_and_crlf_are_accepted() {
    let said = report("\u{feff}a = 1\r\nb = 'x'\r\n", |top| {
        assert_eq!((top.optional::<u8>("a"), top.optional::<u8>("b")), (Some(1), None));
    });
    assert_eq!(said, "gw.toml:2: b = 'x': expected an integer from 0 to 255");
}

#[test]
fn conflicting_settings_are_rejected_with_their_line() {
    let said = report("\nmin = 5\nmax = 3\n", |top| {
        if top.or("min", 0) > top.or("max", 0) {
            top.reject("min", "must not be above max");
            top.reject("hint", "not both");
        }
    });
    assert_eq!(said, "gw.toml:2: min = 5: must not be above max\ngw.toml: hint: not both");
}

#[test]
fn a_file_that_cannot_be_read_is_named() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("none.toml");
    let said = ConfigReader::open(Some(&path)).unwrap_err().to_string();
    assert!(said.contains("none.toml: cannot read it: No such file"), "{said}");
    assert_eq!(said.matches("none.toml").count(), 1, "{said}");
    std::fs::write(&path, [0xff, 0xfe]).unwrap();
    assert!(ConfigReader::open(Some(&path)).unwrap_err().to_string().contains("not UTF-8"));
    std::fs::write(&path, "a = 1").unwrap();
    assert_eq!(ConfigReader::open(Some(&path)).unwrap().optional("a"), Some(1));
}

proptest! {
    #[test]
    fn no_text_panics(text in "[a-c=\\[\\]{}\"'.,#\n0-9 é-]{0,80}") {
        if let Ok(reader) = ConfigReader::parse("x", &text) {
            let top = reader.root();
            let sub = top.table("a");
            let _ = top.list::<u8>("b");
            let _ = top.tables("c");
            let _ = sub.optional::<String>("a");
            let _ = reader.finish().map_err(|errors| errors.to_string());
        }
    }

    #[test]
    fn every_unknown_key_is_reported(
        keys in proptest::collection::btree_set("[a-z]{1,8}", 0..10)
    ) {
        let text: String = keys.iter().map(|key| format!("{key} = 1\n")).collect();
        let count = ConfigReader::parse("x", &text).unwrap().finish().map_or_else(
            |errors| errors.errors.len(), |()| 0
        );
        prop_assert_eq!(count, keys.len());
    }
}

#[test]
fn flags_take_precedence_and_their_errors_have_no_line() {
    let file = ConfigReader::parse("x.toml", "[limits]\nmost = 1\nleast = 1").unwrap();
    for (key, value) in [("limits.most", "2"), ("times.idle", "soon"), ("name", "x")] {
        file.set(key, value);
    }
    let limits = file.table("limits");
    assert_eq!((limits.or("most", 0), limits.or("least", 0)), (2, 1));
    assert_eq!(file.optional::<String>("name").as_deref(), Some("x"));
    assert_eq!(file.table("times").optional::<ConfigDuration>("idle"), None);
    let mistakes = file.finish().unwrap_err().errors;
    assert_eq!(
        (mistakes.len(), mistakes[0].key.as_str(), mistakes[0].line),
        (1, "times.idle", None)
    );
}
