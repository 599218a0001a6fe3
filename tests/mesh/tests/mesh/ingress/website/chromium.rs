//! Controls one page in Chromium with the DevTools protocol.

use causeway_test_mesh::{SOON, wait_until};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};

pub(super) struct Chromium {
    process: Child,
    pipe: BufReader<UnixStream>,
    session: Option<Value>,
    last_id: u64,
    /// The URL and status of each response since [`Chromium::take_responses`].
    responses: Vec<(String, u64)>,
}

impl Chromium {
    /// `rules` say which address a host name has.
    pub(super) fn start(profile: &Path, rules: &str) -> Self {
        let (ours, theirs) = UnixStream::pair().unwrap();
        ours.set_read_timeout(Some(4 * SOON)).unwrap();
        let line = format!(
            "exec ${{CHROMIUM:-chromium}} --headless --no-sandbox --no-proxy-server --disable-gpu \
             --ignore-certificate-errors --host-resolver-rules='{rules}, MAP * ~NOTFOUND' \
             --user-data-dir={} --remote-debugging-pipe 3<&0 4<&0",
            profile.display()
        );
        let mut shell = Command::new("sh");
        shell.args(["-c", &line]).stdin(OwnedFd::from(theirs)).stderr(Stdio::null());
        let process = shell.spawn().unwrap();
        let pipe = BufReader::new(ours);
        let mut browser = Self { process, pipe, session: None, last_id: 0, responses: Vec::new() };
        let page = browser.call("Target.createTarget", &json!({ "url": "about:blank" }));
        let attach = json!({ "targetId": page["targetId"], "flatten": true });
        browser.session = Some(browser.call("Target.attachToTarget", &attach)["sessionId"].take());
        browser.call("Network.enable", &json!({}));
        browser
    }

    /// Returns the result, or null after an error.
    pub(super) fn call(&mut self, method: &str, parameters: &Value) -> Value {
        self.last_id += 1;
        let mut request = json!({ "id": self.last_id, "method": method, "params": parameters });
        if let Some(session) = &self.session {
            request["sessionId"] = session.clone();
        }
        self.pipe.get_mut().write_all(format!("{request}\0").as_bytes()).unwrap();
        loop {
            let mut bytes = Vec::new();
            self.pipe.read_until(0, &mut bytes).unwrap();
            assert_eq!(bytes.pop(), Some(0), "Chromium has exited");
            let mut message: Value = serde_json::from_slice(&bytes).unwrap();
            if message["id"] == self.last_id {
                return message["result"].take();
            }
            if message["method"] == "Network.responseReceived" {
                let response = &message["params"]["response"];
                let url = response["url"].as_str().unwrap().to_owned();
                self.responses.push((url, response["status"].as_u64().unwrap()));
            }
        }
    }

    /// The value of a script, or null if the page is being replaced.
    pub(super) fn evaluate(&mut self, script: &str) -> Value {
        let call = json!({ "expression": script, "awaitPromise": true, "returnByValue": true });
        let mut outcome = self.call("Runtime.evaluate", &call);
        assert!(outcome["exceptionDetails"].is_null(), "{script}: {outcome}");
        outcome["result"]["value"].take()
    }

    /// Runs a script that leaves the page, and waits for the next one.
    pub(super) fn leave_by(&mut self, script: &str) {
        self.evaluate(&format!("window.isLeft = true; void ({script})"));
        wait_until(SOON, "the next page has loaded", || {
            self.evaluate("!window.isLeft && document.readyState == 'complete'") == true
        });
    }

    pub(super) fn open(&mut self, url: &str) {
        self.leave_by(&format!("location.href = '{url}'"));
    }

    pub(super) fn take_responses(&mut self) -> Vec<(String, u64)> {
        std::mem::take(&mut self.responses)
    }
}

impl Drop for Chromium {
    fn drop(&mut self) {
        // It exits with its helper processes when the pipe closes.
        let _ = self.pipe.get_ref().shutdown(std::net::Shutdown::Both);
        let _ = self.process.wait();
    }
}
