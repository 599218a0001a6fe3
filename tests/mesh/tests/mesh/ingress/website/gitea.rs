//! Gitea, which serves as the application and as the identity provider.

use causeway_test_mesh::{Mesh, Process, SOON, get, wait_until};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::process::Command;

pub(super) const USER: &str = "ann";
pub(super) const PASSWORD: &str = "a-password-for-tests";

pub(super) struct Gitea {
    pub(super) addr: SocketAddr,
    _process: Process,
}

impl Gitea {
    /// Starts it with one user. `service` has more settings for that section.
    pub(super) fn start(
        mesh: &Mesh,
        name: &str,
        addr: SocketAddr,
        url: &str,
        service: &str,
    ) -> Self {
        let directory = mesh.path(name);
        std::fs::create_dir(&directory).unwrap();
        let settings = format!(
            "I_AM_BEING_UNSAFE_RUNNING_AS_ROOT = true\n\
             [server]\nHTTP_ADDR = {}\nHTTP_PORT = {}\nROOT_URL = {url}\nDISABLE_SSH = true\n\
             OFFLINE_MODE = true\n[database]\nDB_TYPE = sqlite3\n[security]\nINSTALL_LOCK = true\n\
             REVERSE_PROXY_AUTHENTICATION_USER = X-Auth-Request-Preferred-Username\n\
             [cron.update_checker]\nENABLED = false\n[service]\n{service}\n",
            addr.ip(),
            addr.port()
        );
        std::fs::write(directory.join("app.ini"), settings).unwrap();
        let gitea = format!("gitea --work-path {0} --config {0}/app.ini", directory.display());
        let line = format!(
            "{gitea} migrate; {gitea} admin user create --username {USER} --password {PASSWORD} \
             --email {USER}@a.test --must-change-password=false; exec {gitea} web"
        );
        let mut process = Process::shell(mesh.dir(), name, &line);
        wait_until(3 * SOON, "Gitea has started", || {
            process.assert_running();
            get(addr, "/api/healthz").is_ok()
        });
        Self { addr, _process: process }
    }

    /// Registers an OAuth client, and returns its ID and secret.
    pub(super) fn register_client(&self, callback: &str) -> [String; 2] {
        let client =
            json!({ "name": "site", "redirect_uris": [callback], "confidential_client": true });
        let mut curl = Command::new("curl");
        curl.args(["-s", "--noproxy", "*", "-u", &format!("{USER}:{PASSWORD}")]);
        curl.args(["--json", &client.to_string()]);
        curl.arg(format!("http://{}/api/v1/user/applications/oauth2", self.addr));
        let created: Value = serde_json::from_slice(&curl.output().unwrap().stdout).unwrap();
        ["client_id", "client_secret"].map(|field| created[field].as_str().unwrap().to_owned())
    }
}
