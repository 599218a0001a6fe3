//! The interface that needs no cluster: commands, flags, configuration keys and document schemas.

use super::Interface;
use causeway_test_mesh::Mesh;
use serde_json::Value;

/// A key that exists nowhere and resembles none, so the error lists the valid keys.
const UNKNOWN_KEY: &str = "zzzzzzzzzzzz";

pub(super) fn collect(mesh: &Mesh, interface: &mut Interface) {
    add_command(mesh, &[], interface);
    for table in ["", "[forwarder]", "[transport]"] {
        add_config_keys(mesh, "gateway", table, interface);
    }
    for table in ["", "[[health]]", "[limits]", "[balance]", "[transport]"] {
        add_config_keys(mesh, "sidecar", table, interface);
    }
    for kind in mesh.ok(&["explain"]).lines().skip(1).filter_map(first_word) {
        let schema = mesh.json(&["explain", kind]);
        add_schema(&schema, &schema, &format!("document {kind} "), interface);
    }
}

fn first_word(line: &str) -> Option<&str> {
    line.split_whitespace().next()
}

/// Adds a command with its flags, their values and its subcommands, from `--help`.
fn add_command(mesh: &Mesh, command: &[&str], interface: &mut Interface) {
    let name = [&["causeway"], command].concat().join(" ");
    interface.insert(format!("command {name}"));
    let help = mesh.ok(&[command, &["--help"]].concat());
    let mut section = "";
    let mut flag = "";
    for line in help.lines().filter(|line| !line.trim().is_empty()) {
        let text = line.trim_start();
        let indent = line.len() - text.len();
        if indent == 0 {
            section = line;
        } else if section.starts_with("Commands") && indent == 2 {
            let subcommand = first_word(line).unwrap();
            if subcommand != "help" {
                add_command(mesh, &[command, &[subcommand]].concat(), interface);
            }
        } else if section != "Examples:" && matches!(indent, 2 | 6) && text.starts_with('-') {
            for word in text.split_whitespace().take_while(|word| word.starts_with('-')) {
                flag = word.trim_end_matches([',', '.']);
                interface.insert(format!("flag {name} {flag}"));
            }
        } else if let Some((value, _)) =
            text.strip_prefix("- ").and_then(|item| item.split_once(':'))
        {
            interface.insert(format!("flag {name} {flag} = {value}"));
        } else if let Some(values) = text.strip_prefix("[possible values: ") {
            let values = values.trim_end_matches(']').split(", ");
            interface.extend(values.map(|value| format!("flag {name} {flag} = {value}")));
        }
    }
}

/// Adds the keys of one table of a configuration file, from the error for an unknown key.
fn add_config_keys(mesh: &Mesh, process: &str, table: &str, interface: &mut Interface) {
    let file = mesh.path("unknown-key.toml");
    std::fs::write(&file, format!("{table}\n{UNKNOWN_KEY} = 1\n")).unwrap();
    let error = mesh.run(&[process, "--check", "--config", file.to_str().unwrap()]).stderr;
    let Some((_, keys)) = error.lines().find_map(|line| line.split_once("unknown key, ")) else {
        panic!("the error does not list the keys of {process} {table}:\n{error}");
    };
    for key in keys.split(", ").filter_map(|words| words.rsplit(' ').next()) {
        interface.insert(format!("config {process} {table}{key}"));
    }
}

/// Adds the fields and enumerated values of a JSON Schema, however it is factored.
fn add_schema(root: &Value, schema: &Value, path: &str, interface: &mut Interface) {
    if let Some(pointer) = schema["$ref"].as_str().and_then(|to| to.strip_prefix('#')) {
        add_schema(root, root.pointer(pointer).unwrap(), path, interface);
    }
    let list = |key: &str| schema[key].as_array().into_iter().flatten();
    for variant in list("oneOf").chain(list("anyOf")).chain(list("allOf")) {
        add_schema(root, variant, path, interface);
    }
    for value in list("enum").chain(schema.get("const")) {
        interface.insert(format!("{path} = {value}"));
    }
    for (name, field) in schema["properties"].as_object().into_iter().flatten() {
        let path = format!("{path}.{name}");
        add_schema(root, field, &path, interface);
        interface.insert(path);
    }
    for (key, suffix) in [("items", "[]"), ("additionalProperties", ".*")] {
        if schema[key].is_object() {
            add_schema(root, &schema[key], &format!("{path}{suffix}"), interface);
        }
    }
}
