//! Compares the reader with recorded results of kubectl, and the writer with the reader.

use super::*;
use proptest::prelude::*;
use serde_json::{Value, json};

fn values(text: &str) -> Result<Vec<Value>, YamlSyntaxError> {
    Ok(read(text)?.iter().map(YamlNode::value).collect())
}

#[test]
fn values_are_read_as_kubectl_read_them() {
    let mut wrong = Vec::new();
    for row in include_str!("../../../../../tests/manifests/recorded.jsonl").lines() {
        let row: Value = serde_json::from_str(row).unwrap();
        let found = values(&format!("value: {}\n", row[0].as_str().unwrap()));
        if found.as_ref().ok().map(|found| &found[0]["value"]) != row.get(1) {
            wrong.push(format!("{row}: {found:?}"));
        } else if let Ok(found) = found {
            assert_eq!(values(&write_manifests(&found)).unwrap(), found);
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn every_kind_of_stream_keeps_its_line_numbers() {
    for (text, line) in [
        ("---\n---\na: 1\n...\n--- # b\n\u{feff}b: 2\n---\nnull\n---", 6),
        ("a: 1\r\n---#\r\nb: 2", 3),
        ("%YAML 1.1\n---\na: 1\n--- { b: 2 }", 4),
        ("{\n\t\"a\":\t1\n}\n\n{\"b\":2.0}\n", 5),
        ("{\"a\": 1}\n\n---\n{ b: 2 }", 4),
        ("- a: 1\n- b: 2", 2),
    ] {
        assert_eq!(values(text), Ok(vec![json!({ "a": 1 }), json!({ "b": 2 })]), "{text:?}");
        assert_eq!(read(text).unwrap()[1].line_of("b"), line, "{text:?}");
    }
    let json = "{\"a\": \"\\/\\ud83d\\ude00\u{7f}\u{85} \u{2028}\"}";
    assert_eq!(values(json).unwrap(), [serde_json::from_str::<Value>(json).unwrap()]);
}

#[test]
fn own_documents_keep_their_meaning_among_manifests() {
    let found = values("to: [no] # not causeway/v1\n---\napiVersion: causeway/v1\nto: [no]");
    let found = found.unwrap();
    assert_eq!([&found[0]["to"][0], &found[1]["to"][0]], [&json!(false), &json!("no")]);
}

#[test]
fn ambiguous_and_oversized_input_is_refused_with_its_line() {
    let chain = |open: &str, copies, close: &str| {
        let link = |n| format!("&{} {open}{}{close},", n + 1, format!("*{n},").repeat(copies));
        format!("a: [&0 {}, {}]", "x".repeat(9000), (0..9).map(link).collect::<String>())
    };
    for (text, line, cause) in [
        ("a: [echo, done:]", 3, "quote it"),
        ("a: [?b]", 3, "quote it"),
        ("a: [!!str :b]", 3, "quote it"),
        ("a: &b:c d", 3, "anchor"),
        ("a: 'b\u{2028} c'", 3, "U+2028"),
        ("a:\n\u{a0}\u{a0}b: 1", 4, "non-breaking space"),
        ("a: 1\n...\nb: 2", 5, "`---`"),
        (&chain("[", 9, "]"), 3, "aliases"),
        (&chain(&"[".repeat(50), 1, &"]".repeat(50)), 3, "aliases"),
        (&"- ".repeat(220), 3, "nesting"),
    ] {
        let error = read(&format!("first: 1\n---\n{text}")).unwrap_err();
        assert!(error.line == Some(line) && error.cause.contains(cause), "{text}: {error:?}");
    }
}

fn any_text() -> impl Strategy<Value = String> {
    prop_oneof![
        20 => "[-+._0189ebox:]{0,5}",
        20 => "[-ayn~<:#'\"?|.\\\\ \t\n]{0,6}",
        10 => "(?s).{0,4}",
        1 => "a{990,1030}",
    ]
}

fn any_value() -> impl Strategy<Value = Value> {
    any_text().prop_map(Value::from).prop_recursive(3, 20, 4, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..4).prop_map(Value::from),
            prop::collection::vec((any_text(), inner), 0..4).prop_map(Value::from_iter),
        ]
    })
}

proptest! {
    #[test]
    fn output_means_the_same_in_both_dialects(key in any_text(), value in any_value()) {
        let manifests = [json!({ key: value })];
        let text = write_manifests(&manifests);
        prop_assert_eq!(&values(&text).unwrap(), &manifests, "{}", text);
        prop_assert_eq!(&yaml_tree::read(&text).unwrap()[0].value(), &manifests[0], "{}", text);
    }

    #[test]
    fn arbitrary_input_never_panics(text in "[-aé<_:\\[\\]{}&*#'\"|> \n\t0-2.,!?%]{0,40}") {
        let _ = values(&text);
    }
}
