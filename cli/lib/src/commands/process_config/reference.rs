//! Generates `docs/reference/configuration.md` from the declarations of the settings.

use causeway_gateway::config::GatewaySettings;
use causeway_runtime::Settings;
use causeway_runtime::config::{PodUse, SettingInfo};
use causeway_sidecar::config::{HealthCheckSettings, IngressSettings, SidecarConfig};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/configuration.md");

const INTRODUCTION: &str = "# Configuration

<!-- Generated. To update it, run `UPDATE_GOLDEN=1 cargo test -p causeway-cli reference`. -->

`causeway gateway` and `causeway sidecar` read flags and the TOML file given with `--config`. A flag
takes precedence over its environment variable, and both over the file. `--check` reports all
mistakes, or prints the effective configuration with secrets masked.

`TABLE.KEY` is `KEY` in the table `[TABLE]`. A repeatable flag is an array in the file. Durations
need a unit, as in `500ms` or `1h 30m`.
";
const GATEWAY: &str = "
## Gateway

Each key is a flag without its table: `forwarder.threads` is `--threads`.
";
const SIDECAR: &str = "
## Sidecar

Each key is a flag, such as `--limits.max-connections`. Pods set keys with the annotation
`causeway.mesh/config`.
";
const HEALTH: &str = "
### Health checks

These are the keys of each `[[health]]` table. They have no flags.
";

const INGRESS: &str = "
## Ingress

`causeway ingress` takes these keys and those of a sidecar, with other
[defaults for windows](../ingress.md#limits).
";

fn description(setting: &SettingInfo) -> String {
    let mut sentences = vec![setting.doc.split_whitespace().collect::<Vec<_>>().join(" ")];
    sentences.extend(setting.expected.iter().map(|values| format!("Takes {values}.")));
    sentences.extend(setting.env.map(|name| format!("Environment variable: `{name}`.")));
    sentences.extend(match setting.in_pods {
        PodUse::Toml => None,
        PodUse::Annotation => Some(format!("Pod annotation: `causeway.mesh/{}`.", setting.key)),
        PodUse::Reserved => Some("In pods, the injector determines it.".to_owned()),
    });
    sentences.join(" ")
}

fn row(setting: &SettingInfo) -> String {
    let mut text = description(setting);
    let mut default = setting.default.as_ref().map(|value| format!("`{value}`"));
    if let Some((before, rest)) = text.split_once(" [default: ") {
        let (described, after) = rest.split_once("].").unwrap();
        default = Some(escape(described));
        text = format!("{before}.{after}");
    }
    let default = default.or(setting.required.map(|_| "required".to_owned())).unwrap_or_default();
    let value = setting.value_name.replace('|', "\\|");
    format!("| `{}` | `{value}` | {default} | {} |\n", setting.key, escape(&text))
}

/// Escapes help text for Markdown, except in code spans.
fn escape(text: &str) -> String {
    let escape = |(index, part): (usize, &str)| match index % 2 {
        0 => part.replace('[', "\\[").replace('<', "\\<").replace("--", "\\-\\-"),
        _ => part.to_owned(),
    };
    text.split('`').enumerate().map(escape).collect::<Vec<_>>().join("`").replace('|', "\\|")
}

fn tables<S: Settings>() -> String {
    let mut text = String::new();
    for section in S::describe().chunk_by(|a, b| a.heading == b.heading) {
        text.extend(section[0].heading.map(|heading| format!("\n### {heading}\n")));
        text += "\n| Key | Value | Default | Description |\n| --- | --- | --- | --- |\n";
        text.extend(section.iter().map(row));
    }
    text
}

#[test]
fn the_configuration_reference_is_current() {
    let gateway = tables::<GatewaySettings>();
    let sidecar = tables::<SidecarConfig>();
    let health = tables::<HealthCheckSettings>();
    let page = format!("{INTRODUCTION}{GATEWAY}{gateway}{SIDECAR}{sidecar}{HEALTH}{health}")
        + INGRESS
        + &tables::<IngressSettings>();
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(PAGE, &page).unwrap();
    }
    let is_current = std::fs::read_to_string(PAGE).is_ok_and(|written| written == page);
    assert!(is_current, "{PAGE} is stale: run this test with UPDATE_GOLDEN=1");
}
