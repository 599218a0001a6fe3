//! The hosts of a test and the cables between them:
//!
//! ```text
//! client --- iad --- phx --- server
//!    \                         /
//!     `-------- world --------'
//! ```
//!
//! `iad` and `phx` have a gateway each and forward no IP packets, so client and server meet through
//! the mesh alone. `world` is everything outside it: a web server, and the resolver that hosts have
//! by default.

use crate::accounts::has;
use causeway_test_mesh::{Hosts, Service, skip};
use std::fs;
use std::net::{Ipv4Addr, Ipv6Addr, UdpSocket};
use std::path::PathBuf;
use std::thread;

/// The gateway addresses of `iad` and `phx`.
pub(crate) const IAD: Ipv4Addr = Ipv4Addr::new(10, 232, 0, 1);
pub(crate) const PHX: Ipv4Addr = Ipv4Addr::new(10, 232, 0, 2);
/// The client and server addresses that gateways see.
pub(crate) const CLIENT: Ipv4Addr = Ipv4Addr::new(10, 232, 1, 1);
pub(crate) const SERVER: Ipv4Addr = Ipv4Addr::new(10, 232, 2, 1);
/// The address of `world` on the client's link.
pub(crate) const WORLD: Ipv4Addr = Ipv4Addr::new(10, 232, 3, 2);
pub(crate) const WORLD_V6: Ipv6Addr = Ipv6Addr::new(0xfd82, 3, 0, 0, 0, 0, 0, 2);
/// The address of `world` on the server's link.
pub(crate) const WORLD_OF_SERVER: Ipv4Addr = Ipv4Addr::new(10, 232, 4, 2);
/// The server's addresses on its link to `world`.
pub(crate) const SERVER_OUTSIDE: [&str; 2] = ["10.232.4.1", "[fd82:4::1]"];
/// A host name outside the mesh.
pub(crate) const PLAIN: &str = "plain.example";

const HOSTS: [&str; 5] = ["iad", "phx", "client", "server", "world"];
/// The veth pairs: host, interface and address of each end.
const CABLES: [[&str; 6]; 5] = [
    ["iad", "far", "10.232.0.1/30", "phx", "far", "10.232.0.2/30"],
    ["client", "mesh", "10.232.1.1/30", "iad", "near", "10.232.1.2/30"],
    ["server", "mesh", "10.232.2.1/30", "phx", "near", "10.232.2.2/30"],
    ["client", "out", "10.232.3.1/30", "world", "client", "10.232.3.2/30"],
    ["server", "out", "10.232.4.1/30", "world", "server", "10.232.4.2/30"],
];
/// Additional `ip` commands, each prefixed with its host.
const REST: &str = "\
client route add 10.232.0.1/32 via 10.232.1.2
server route add 10.232.0.2/32 via 10.232.2.2
client addr add fd82:3::1/64 dev out nodad
world addr add fd82:3::2/64 dev client nodad
server addr add fd82:4::1/64 dev out nodad
world addr add fd82:4::2/64 dev server nodad
client route add default via 10.232.3.2
client -6 route add default via fd82:3::2
server route add default via 10.232.4.2
server -6 route add default via fd82:4::2";

/// The hosts, and their directories in /etc/netns, which `ip netns exec` overlays on /etc.
#[derive(Debug)]
pub(crate) struct Network {
    pub(crate) hosts: Hosts,
    folders: Vec<PathBuf>,
    _web: [Service; 2],
}

impl Network {
    /// Creates the hosts, links, resolver settings and outside servers, or returns why that is not
    /// possible.
    pub(crate) fn new() -> Result<Self, String> {
        let hosts = Hosts::new(&HOSTS)?;
        for [near, cable, address, far, far_cable, far_address] in CABLES {
            hosts.ip(
                near,
                &format!("link add {cable} type veth peer name {far_cable} netns @{far}"),
            )?;
            for (host, cable, address) in [(near, cable, address), (far, far_cable, far_address)] {
                hosts.ip(host, &format!("addr add {address} dev {cable}"))?;
                // Disable automatic link-local addresses, which appear asynchronously.
                hosts.ip(host, &format!("link set {cable} addrgenmode none"))?;
                hosts.ip(host, &format!("link set {cable} up"))?;
            }
        }
        for line in REST.lines() {
            let (host, args) = line.split_once(' ').expect("a host and what to say to it");
            let (family, args) = args.strip_prefix("-6 ").map_or(("", args), |args| ("-6 ", args));
            hosts.ip(host, &format!("{family}{args}"))?;
        }
        let mut folders = Vec::new();
        for host in ["client", "server"] {
            let folder = PathBuf::from("/etc/netns").join(hosts.name(host));
            fs::create_dir_all(&folder)
                .map_err(|error| format!("{}: {error}", folder.display()))?;
            folders.push(folder);
        }
        // Each host queries the address on its own link, because that is the source address of the
        // reply.
        for (folder, world) in folders.iter().zip([WORLD, WORLD_OF_SERVER]) {
            let resolver = format!("nameserver {world}\noptions timeout:5 attempts:1\n");
            fs::write(folder.join("resolv.conf"), &resolver).map_err(|error| error.to_string())?;
        }
        hosts.enter("world");
        // These also accept IPv4.
        let web =
            [80, 8080].map(|port| Service::http_at((Ipv6Addr::UNSPECIFIED, port).into(), "world"));
        resolve();
        Ok(Self { hosts, folders, _web: web })
    }

    /// The path of the resolv.conf of `host`.
    pub(crate) fn resolv_conf(&self, host: &str) -> PathBuf {
        PathBuf::from("/etc/netns").join(self.hosts.name(host)).join("resolv.conf")
    }
}

/// The network for test `name`, which needs `programs` besides `ip`. Reports a skip and returns
/// `None` if it cannot be created.
pub(crate) fn or_skip(name: &str, programs: &[&str]) -> Option<Network> {
    let part = format!("programs::{name}");
    let usual = ["ip", "setpriv", "getent", "timeout"];
    if !usual.iter().chain(programs).all(|program| has(program, &part)) {
        return None;
    }
    Network::new().map_err(|why| skip(&part, &why)).ok()
}

impl Drop for Network {
    fn drop(&mut self) {
        for folder in &self.folders {
            let _ = fs::remove_dir_all(folder);
        }
    }
}

/// Starts a DNS server (RFC 1035) that resolves [`PLAIN`] and returns NXDOMAIN for other names. It
/// runs until the process exits.
fn resolve() {
    let socket = UdpSocket::bind("0.0.0.0:53").expect("a host of its own");
    thread::spawn(move || {
        let mut buffer = [0; 512];
        while let Ok((length, from)) = socket.recv_from(&mut buffer) {
            if let Some(answer) = answer(&buffer[..length]) {
                let _ = socket.send_to(&answer, from);
            }
        }
    });
}

fn answer(question: &[u8]) -> Option<Vec<u8>> {
    let end = 12 + question.get(12..)?.iter().position(|&byte| byte == 0)? + 1;
    let name = &question[12..end];
    let kind = question.get(end..end + 2)?;
    let plain: Vec<u8> = PLAIN
        .split('.')
        .flat_map(|label| [&[u8::try_from(label.len()).unwrap()], label.as_bytes()].concat())
        .collect();
    let address = match kind {
        [0, 1] => WORLD.octets().to_vec(),
        [0, 28] => WORLD_V6.octets().to_vec(),
        _ => Vec::new(),
    };
    let known = name.to_ascii_lowercase().starts_with(&plain);
    let count = u8::from(known && !address.is_empty());
    // Flags QR, RD and RA, with NOERROR or NXDOMAIN.
    let head = [0x81, if known { 0x80 } else { 0x83 }, 0, 1, 0, count, 0, 0, 0, 0];
    let mut answer = [&question[..2], &head, &question[12..end + 4]].concat();
    if count == 1 {
        answer.extend([
            0xc0,
            12,
            kind[0],
            kind[1],
            0,
            1,
            0,
            0,
            0,
            60,
            0,
            u8::try_from(address.len()).ok()?,
        ]);
        answer.extend(address);
    }
    Some(answer)
}
