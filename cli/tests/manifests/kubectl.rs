//! Reads files with a real kubectl, without a cluster.

use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

pub(crate) struct OfflineKubectl {
    program: PathBuf,
    home: TempDir,
}

impl OfflineKubectl {
    /// Finds kubectl on the PATH, or reports that `test` is skipped.
    pub(crate) fn or_skip(test: &str) -> Option<Self> {
        let path = std::env::var_os("PATH").unwrap_or_default();
        let mut candidates = std::env::split_paths(&path).map(|dir| dir.join("kubectl"));
        let Some(program) = candidates.find(|file| file.is_file()) else {
            crate::skip::skip(test, "there is no kubectl");
            return None;
        };
        let config = json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "test",
            "contexts": [{ "name": "test", "context": { "cluster": "test" } }],
            "clusters": [{ "name": "test", "cluster": { "server": empty_server() } }],
        });
        let home = tempfile::tempdir().unwrap();
        std::fs::write(home.path().join("config"), config.to_string()).unwrap();
        Some(Self { program, home })
    }

    /// The objects in the files of `dir`, and the errors about those that kubectl cannot read.
    pub(crate) fn read(&self, dir: &Path) -> (Vec<Value>, String) {
        let output = Command::new(&self.program)
            .args(["patch", "--local", "--type=json", "--patch=[]", "--output=json", "-f"])
            .arg(dir)
            .env_clear()
            .env("HOME", self.home.path())
            .env("KUBECONFIG", self.home.path().join("config"))
            .output()
            .unwrap();
        let objects = serde_json::Deserializer::from_slice(&output.stdout).into_iter();
        (objects.map(Result::unwrap).collect(), String::from_utf8(output.stderr).unwrap())
    }
}

/// The URL of a server that has nothing. Wrappers that choose a release of kubectl ask the server
/// for its version in spite of `--local`, and must not reach a real one.
fn empty_server() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for mut stream in listener.incoming().map_while(Result::ok) {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            println!("kubectl requested {:?}", head.first());
            let _ = stream.write_all(b"HTTP/1.0 404 Not Found\r\n\r\n");
        }
    });
    url
}
