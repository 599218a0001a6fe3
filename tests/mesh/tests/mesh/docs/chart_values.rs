//! Generates the reference of chart values from the comments in `values.yaml`.

use super::page::root;
use std::fs;

const PAGE: &str = "docs/reference/chart-values.md";
const INTRODUCTION: &str = "# Chart values

<!-- Generated: UPDATE_GOLDEN=1 cargo test -p causeway-test-mesh docs::chart_values -->

These are the [values](../../deploy/helm/causeway/values.yaml) of the
[Helm chart](../kubernetes.md). Only `cluster` is required.
";
const TABLE_HEAD: &str = "\n| Value | Default | Meaning |\n| --- | --- | --- |\n";

/// Renders the top-level values as one table, and each top-level mapping as a section. YAML
/// parsers drop comments, so this reads lines: one key each, indented by two spaces per level.
fn render(values: &str) -> String {
    let mut top_level = String::new();
    let mut sections = String::new();
    let mut path = Vec::new();
    let mut comment = Vec::new();
    for line in values.lines().filter(|line| !line.is_empty()) {
        let text = line.trim_start();
        if let Some(words) = text.strip_prefix('#') {
            comment.push(words.trim());
            continue;
        }
        let (key, default) = text.split_once(':').expect("each value fits on the line of its key");
        path.truncate((line.len() - text.len()) / 2);
        path.push(key);
        let name = path.join(".");
        let meaning = std::mem::take(&mut comment).join(" ");
        let is_explained = !meaning.is_empty() || name.contains(".resources.");
        assert!(is_explained, "add a comment above {name} in values.yaml");
        let meaning = meaning.replace('|', "\\|");
        match (path.len(), default.trim()) {
            (1, "") => sections += &format!("\n## {name}\n\n{meaning}\n{TABLE_HEAD}"),
            (1, default) => top_level += &format!("| `{name}` | `{default}` | {meaning} |\n"),
            (_, "") => sections += &format!("| `{name}` | | {meaning} |\n"),
            (_, default) => sections += &format!("| `{name}` | `{default}` | {meaning} |\n"),
        }
    }
    [INTRODUCTION, TABLE_HEAD, &top_level, &sections].concat()
}

#[test]
fn the_reference_is_current() {
    let values = fs::read_to_string(root().join("deploy/helm/causeway/values.yaml")).unwrap();
    let file = root().join(PAGE);
    let page = render(&values);
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        fs::write(&file, &page).unwrap();
    }
    let is_current = fs::read_to_string(file).is_ok_and(|stored| stored == page);
    assert!(is_current, "{PAGE} is stale: run this test with UPDATE_GOLDEN=1");
}
