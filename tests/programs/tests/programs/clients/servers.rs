//! Runs the servers from the table on the loopback interface of the host `server`.

use super::PART;
use super::table::Server;
use super::tools::{FILES, Tools};
use crate::accounts::{APPLICATION, Account};
use crate::mesh::Clusters;
use causeway_test_mesh::{Process, SOON, skip, wait_until};
use rustix::process::Signal;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

/// Timeout for a graceful server shutdown.
const PATIENCE: Duration = Duration::from_secs(3);
/// How many services a workload may serve.
const MOST: usize = 64;
/// The files that every web server serves: name and size in bytes.
const PAGES: [(&str, usize); 4] =
    [("empty", 0), ("small.txt", 100), ("page.html", 20_000), ("large.bin", 5_000_000)];

/// The running servers. They are stopped on drop.
pub(crate) struct Servers {
    running: Vec<Server>,
    processes: Vec<Process>,
    folder: PathBuf,
}

impl Servers {
    /// Starts the `wanted` servers that are installed, and reports the others as skipped.
    #[track_caller]
    pub(crate) fn start(clusters: &Clusters, tools: &Tools, wanted: &[&Server]) -> Self {
        let mut servers = Self {
            running: Vec::new(),
            processes: Vec::new(),
            folder: clusters.mesh.path("table"),
        };
        servers.lay_out(tools);
        let hosts = clusters.network.resolv_conf("server").with_file_name("hosts");
        fs::write(hosts, names(wanted)).unwrap();
        for server in wanted {
            if tools.has(&server.program) {
                servers.spawn(clusters, server);
            } else {
                skip(PART, &format!("the server {}: there is no {}", server.name, server.program));
            }
        }
        clusters.network.hosts.enter("server");
        for server in &servers.running {
            let at = SocketAddr::from((Ipv4Addr::LOCALHOST, server.port));
            wait_until(SOON, &format!("{} listens", server.name), || {
                let is_udp = server.kinds.iter().all(|kind| kind == "udp");
                if is_udp { UdpSocket::bind(at).is_err() } else { TcpStream::connect(at).is_ok() }
            });
        }
        servers
    }

    /// Puts scripts, tools and pages where other users may read them.
    fn lay_out(&self, tools: &Tools) {
        let pages = self.folder.join("www");
        fs::create_dir_all(&pages).unwrap();
        for (name, size) in PAGES {
            let text: String = (0..size).map(|at| if at % 50 == 49 { '\n' } else { 'x' }).collect();
            fs::write(pages.join(name), text).unwrap();
        }
        for (from, to) in [(FILES.as_ref(), "files"), (tools.folder.as_path(), "tools")] {
            let copied =
                Command::new("cp").arg("-r").arg(from).arg(self.folder.join(to)).status().unwrap();
            assert!(copied.success(), "{} cannot be copied", from.display());
        }
        let open = Command::new("chmod").args(["-R", "a+rX"]).arg(&self.folder).status().unwrap();
        assert!(open.success());
    }

    /// The environment variables that point commands to these files.
    pub(crate) fn paths(&self) -> String {
        let folder = self.folder.display();
        format!(
            "www={folder}/www files={folder}/files tools={folder}/tools servers={folder}/servers \
             PATH=/usr/local/sbin:/usr/sbin:/sbin:/usr/local/bin:/usr/bin:/bin"
        )
    }

    fn spawn(&mut self, clusters: &Clusters, server: &Server) {
        let home = self.folder.join("servers").join(&server.name);
        fs::create_dir_all(&home).unwrap();
        std::os::unix::fs::chown(&home, Some(APPLICATION), Some(APPLICATION)).unwrap();
        let script = home.with_extension("sh");
        let text = format!(
            "export HOME={home} port={} {}\ncd {home}\n{}\n",
            server.port,
            self.paths(),
            server.command,
            home = home.display()
        );
        fs::write(&script, text).unwrap();
        let account = if server.is_root { Account::Root } else { Account::User(APPLICATION) };
        let account = account.prefix(&clusters.network.hosts.name("server"));
        let line = format!("exec {account} sh {}", script.display());
        self.processes.push(Process::shell(clusters.mesh.dir(), &server.name, &line));
        self.running.push(server.clone());
    }

    pub(crate) fn find(&self, name: &str) -> Option<&Server> {
        self.running.iter().find(|server| server.name == name)
    }

    /// Each service, with its server and the kind of its port.
    fn each(&self) -> impl Iterator<Item = (&Server, &String)> {
        self.running.iter().flat_map(|server| server.kinds.iter().map(move |kind| (server, kind)))
    }

    pub(crate) fn services(&self) -> Vec<String> {
        self.each().map(|(server, kind)| server.name_of(kind)).collect()
    }

    /// The flags for each server sidecar, with at most `MOST` services per sidecar.
    pub(crate) fn flags(&self) -> Vec<Vec<String>> {
        let flags = |(server, kind): (&Server, &String)| {
            let protocols: &[&str] = match kind.as_str() {
                "auto" => &[""],
                "both" => &["", "/udp"],
                "udp" => &["/udp"],
                "http" => &["/http"],
                "grpc" => &["/grpc"],
                "opaque" => &["/opaque"],
                other => panic!("{}: there are no ports of kind {other}", server.name),
            };
            let name = server.name_of(kind);
            let port = server.port;
            protocols
                .iter()
                .flat_map(|protocol| {
                    ["--serve".to_owned(), format!("{name}:{port}{protocol}=127.0.0.1:{port}")]
                })
                .collect::<Vec<_>>()
        };
        let all: Vec<_> = self.each().collect();
        all.chunks(MOST).map(|some| some.iter().copied().flat_map(flags).collect()).collect()
    }
}

impl Drop for Servers {
    fn drop(&mut self) {
        // A killed database leaks its shared memory.
        let mut running: Vec<&mut Process> = self
            .processes
            .iter_mut()
            .filter_map(|process| process.exit().is_none().then_some(process))
            .collect();
        running.iter().for_each(|process| process.signal(Signal::INT));
        let began = Instant::now();
        while !running.is_empty() && began.elapsed() < PATIENCE {
            running.retain_mut(|process| process.exit().is_none());
            std::thread::sleep(Duration::from_millis(10));
        }
    }
}

/// The /etc/hosts of the host `server`, which maps the service names to loopback.
fn names(servers: &[&Server]) -> String {
    let names =
        servers.iter().flat_map(|server| server.kinds.iter().map(|kind| server.name_of(kind)));
    let lines = names.map(|name| format!("127.0.0.1 {name}.mesh\n"));
    std::iter::once("127.0.0.1 localhost\n".to_owned()).chain(lines).collect()
}
