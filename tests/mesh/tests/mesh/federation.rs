//! Federations of real clusters, in which every cluster has a service and calls the others'.

mod admission;
mod cluster_labels;
mod consent;
mod documents;
mod fleet;
mod outages;

use crate::traffic::echoing;
use causeway_test_mesh::{Cluster, CommandOutput, Mesh, SOON, Service, Sidecar, wait_until};
use serde_json::Value;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::ops::Deref;

/// A cluster and its operator's command line.
struct OperatedCluster {
    cluster: Cluster,
    // Dropped last, because its directory holds the logs.
    mesh: Mesh,
}

impl OperatedCluster {
    fn start(mesh: &Mesh, name: &str) -> Self {
        Self { cluster: mesh.cluster(name).start(), mesh: mesh.clone() }
    }

    fn name(&self) -> &str {
        self.cluster.name()
    }

    /// Runs `causeway LINE` in this cluster.
    #[track_caller]
    fn run(&self, line: &str) -> CommandOutput {
        self.mesh
            .run(&line.split_whitespace().chain(["--context", self.name()]).collect::<Vec<_>>())
    }

    #[track_caller]
    fn ok(&self, line: &str) -> String {
        self.run(line).ok()
    }

    #[track_caller]
    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.ok(&format!("{line} -o json"))).unwrap()
    }

    #[track_caller]
    fn join(&self, token: &str, flags: &str) -> CommandOutput {
        self.run(&format!("federation join {token} {flags}"))
    }

    fn links(&self) -> Vec<String> {
        column(&self.json("link list"), "cluster")
    }

    /// Waits until the output of `line` contains `text`, however it is wrapped.
    #[track_caller]
    fn wait_output(&self, line: &str, text: &str) {
        let what = format!("`{line}` in {} prints {text:?}", self.name());
        wait_until(SOON, &what, || {
            Vec::from_iter(self.run(line).stdout.split_whitespace()).join(" ").contains(text)
        });
    }

    #[track_caller]
    fn wait_links(&self, expected: &[&str]) {
        let what = format!("{} has the links {expected:?}", self.name());
        wait_until(SOON, &what, || self.links() == expected);
    }
}

/// The text in `field` of each row.
fn column(rows: &Value, field: &str) -> Vec<String> {
    rows.as_array().unwrap().iter().map(|row| row[field].as_str().unwrap().to_owned()).collect()
}

/// A cluster with the service `app.CLUSTER`, whose sidecar can call that of every other cluster.
struct ServingCluster {
    sidecar: Sidecar,
    _service: Service,
    operated: OperatedCluster,
}

impl Deref for ServingCluster {
    type Target = OperatedCluster;

    fn deref(&self) -> &OperatedCluster {
        &self.operated
    }
}

impl ServingCluster {
    fn start_all<const N: usize>(mesh: &Mesh, names: [&str; N]) -> [Self; N] {
        names.map(|name| Self::new(OperatedCluster::start(mesh, name), &names))
    }

    fn new(operated: OperatedCluster, all: &[impl AsRef<str>]) -> Self {
        let name = operated.name().to_owned();
        let port = format!("app.{name}:80/opaque");
        // Answers `name` with the cluster's name, and echoes everything else.
        let service = Service::tcp(move |mut stream| {
            let mut request = [0; 4];
            loop {
                stream.read_exact(&mut request)?;
                if &request == b"name" {
                    return stream.write_all(name.as_bytes());
                }
                stream.write_all(&request)?;
            }
        });
        let mut sidecar =
            operated.mesh.sidecar(&operated.cluster, "app").serve(&port, service.addr());
        for other in all {
            sidecar = sidecar.listen(&format!("app.{}:80", other.as_ref()));
        }
        Self { sidecar: sidecar.start(), _service: service, operated }
    }

    fn export(&self) {
        self.ok(&format!("export app.{}", self.name()));
    }

    fn addr(&self, of: &Self) -> SocketAddr {
        self.sidecar.addr(&format!("app.{}:80", of.name()))
    }

    /// Whether a new connection reaches the application of `other`.
    fn calls(&self, other: &Self) -> bool {
        let answer = TcpStream::connect(self.addr(other)).and_then(|mut stream| {
            stream.set_read_timeout(Some(SOON))?;
            stream.write_all(b"name")?;
            io::read_to_string(stream)
        });
        answer.is_ok_and(|name| name == other.name())
    }

    #[track_caller]
    fn wait_call(&self, other: &Self) {
        wait_until(SOON, &format!("{} calls {}", self.name(), other.name()), || self.calls(other));
    }

    #[track_caller]
    fn connect(&self, other: &Self) -> TcpStream {
        self.wait_call(other);
        echoing(self.addr(other))
    }
}

#[track_caller]
fn wait_all_calls(clusters: &[&ServingCluster]) {
    for from in clusters {
        for to in clusters {
            from.wait_call(to);
        }
    }
}

/// Federates `clusters`, exports their services, and waits until each calls all others.
#[track_caller]
fn federate(clusters: &[&ServingCluster]) {
    clusters[0].mesh.federate(&clusters.iter().map(|serving| &serving.cluster).collect::<Vec<_>>());
    clusters.iter().for_each(|cluster| cluster.export());
    wait_all_calls(clusters);
}
