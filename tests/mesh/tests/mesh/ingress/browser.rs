//! Chromium with a page that keeps calling the ingress.

use super::fixture::{Edge, read_head};
use causeway_test_mesh::{Process, SOON, Service, wait_until};
use std::io::Write;

const PAGE: &str = "<script>setInterval(() => fetch('/?' + Math.random()).then(it => it.text())\
    .catch(String).then(text => console.log('response=' + text)), 50)</script>";

pub(super) struct Browser(Process);

impl Browser {
    /// Serves the page, and responds to other requests with `name`.
    pub(super) fn site(name: &'static str) -> Service {
        Service::tcp(move |mut tcp| {
            loop {
                let body = if read_head(&mut tcp)?.starts_with("GET /page") { PAGE } else { name };
                let head = "HTTP/1.1 200 OK\r\ncontent-type: text/html";
                tcp.write_all(
                    format!("{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len()).as_bytes(),
                )?;
            }
        })
    }

    /// Only with `CHROMIUM=PATH`, because a browser would slow down the tests that run beside it.
    pub(super) fn open(edge: &Edge) -> Option<Self> {
        let program = std::env::var("CHROMIUM").ok()?;
        let line = format!(
            "exec {program} --headless --no-sandbox --no-proxy-server --ignore-certificate-errors \
             --host-resolver-rules='MAP a.test {}, MAP * ~NOTFOUND' --enable-logging=stderr \
             --user-data-dir={} https://a.test:8443/page",
            edge.ip,
            edge.mesh.path("browser").display(),
        );
        Some(Self(Process::shell(edge.mesh.dir(), "chromium", &line)))
    }

    fn count(&self, text: &str) -> usize {
        self.0.log().matches(&format!("response={text}")).count()
    }

    pub(super) fn wait_for(&self, name: &str) {
        wait_until(SOON, "the browser gets responses", || self.count(name) >= 100);
    }

    /// Checks that every response was `near` or `last`.
    pub(super) fn finish(mut self, last: &str) {
        self.wait_for(last);
        let log = self.0.log();
        self.0.terminate(SOON);
        let [all, near, far] =
            ["", "near", last].map(|tag| log.matches(&format!("response={tag}")).count());
        assert_eq!(all, near + far, "{log}");
        println!("chromium: {near} responses from near, {far} from {last}, 0 failed");
    }
}
