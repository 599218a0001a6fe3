//! Normalizes a program's output: removes what varies between runs, and documented mesh effects.

use causeway_test_mesh::CommandOutput;
use regex::Regex;

/// Hop-by-hop headers, and the one that the mesh adds: see docs/reference/http.md.
const OWN: [&str; 6] = [
    "connection",
    "http2-settings",
    "keep-alive",
    "transfer-encoding",
    "upgrade",
    "x-forwarded-client-cert",
];

/// The exit code and output, normalized for comparison.
pub(crate) fn outcome(ran: &CommandOutput) -> String {
    let said =
        format!("exit code {:?}\n{}\n-- standard error\n{}", ran.code, ran.stdout, ran.stderr);
    let field = Regex::new(r"^([ <*]*:?)([A-Za-z0-9_-]+): (.*)$").expect("a pattern");
    // The HTTP version is per hop.
    let status = Regex::new(r"^( *)HTTP/1\.[01] ").expect("a pattern");
    let mut lines = Vec::new();
    let mut fields = Vec::new();
    for line in said.replace('\r', "").lines() {
        let Some(parts) = field.captures(line) else {
            // Header order and the case of header names are not significant (RFC 9110 section 5).
            fields.sort();
            lines.append(&mut fields);
            lines.push(status.replace(line, "${1}HTTP/1 ").into_owned());
            continue;
        };
        let name = parts[2].to_ascii_lowercase();
        if !OWN.contains(&name.as_str()) {
            let value = if name == "date" { "(now)" } else { &parts[3] };
            fields.push(format!("{}{name}: {value}", &parts[1]));
        }
    }
    fields.sort();
    lines.append(&mut fields);
    lines.join("\n")
}

/// The lines that differ, or `None` if the outcomes are equal.
pub(crate) fn difference(direct: &str, meshed: &str) -> Option<String> {
    let only = |one: &str, other: &str, sign: &str| -> String {
        let lines = one.lines().filter(|line| !other.lines().any(|known| known == *line));
        lines.take(20).map(|line| format!("{sign}{line:.300}\n")).collect()
    };
    (direct != meshed).then(|| {
        format!("{}{}", only(direct, meshed, "  directly: "), only(meshed, direct, "  meshed:   "))
    })
}
