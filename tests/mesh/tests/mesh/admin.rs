//! Sends requests to the admin API with `curl`.

use causeway_test_mesh::{Cluster, Mesh};
use serde_json::Value;
use std::process::{Command, Stdio};

/// Whether `curl` is installed.
pub(crate) fn has_curl() -> bool {
    Command::new("curl").arg("--version").stdout(Stdio::null()).status().is_ok()
}

/// Sends a request to the first gateway of `cluster`, with the credential of the context `name`.
/// Returns the status and the body.
pub(crate) fn admin_request(
    mesh: &Mesh,
    name: &str,
    cluster: &Cluster,
    method: &str,
    path: &str,
    body: &Value,
) -> (String, String) {
    let mut curl = admin_curl(mesh, name, cluster, method, path);
    if !body.is_null() {
        curl.args(["--data", &body.to_string()]);
    }
    let out = curl.stderr(Stdio::inherit()).output().unwrap();
    let text = String::from_utf8_lossy(&out.stdout);
    let (answer, status) = text.rsplit_once('\n').unwrap_or_default();
    (status.to_owned(), answer.to_owned())
}

/// The command for [`admin_request`]. It prints the body, and the status on a line of its own.
pub(crate) fn admin_curl(
    mesh: &Mesh,
    name: &str,
    cluster: &Cluster,
    method: &str,
    path: &str,
) -> Command {
    let context =
        std::fs::read_to_string(mesh.path("contexts").join(format!("{name}.toml"))).unwrap();
    let quoted = |key: &str| {
        let line =
            context.lines().find_map(|line| line.strip_prefix(&format!("{key} = "))).unwrap();
        line.trim_matches('"').to_owned()
    };
    let from = context.find("-----BEGIN").unwrap();
    let until = context.rfind("-----END CERTIFICATE-----").unwrap() + 26;
    let ca = mesh.path(&format!("{name}.pem"));
    // An earlier curl may be reading the file.
    let new = ca.with_extension("new");
    std::fs::write(&new, context[from..until].trim_end().replace("\\n", "\n")).unwrap();
    std::fs::rename(new, &ca).unwrap();
    let url = format!("https://{}{path}", cluster.gateways[0].admin());
    let authorization = format!("Authorization: Bearer {}", quoted("credential"));
    let mut curl = Command::new("curl");
    curl.args(["-sS", "-w", "\n%{http_code}", "-X", method, "--cacert", ca.to_str().unwrap()]);
    curl.args(["-H", &authorization, &url]);
    curl
}
