//! Determines the upstream resolvers and checks that none of them is this server.

use crate::{DnsError, DnsUpstreams};
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};

/// The port of name servers in resolv.conf(5).
const PORT: u16 = 53;
/// The path that disables forwarding.
const NO_UPSTREAMS: &str = "/dev/null";
/// Prefix of the lines in which `causeway sidecar init` saves the original name servers.
const ORIGINAL_PREFIX: &str = "# before: ";

/// The upstreams of a server that listens on `listen`.
pub(crate) fn upstreams(
    from: &DnsUpstreams,
    listen: &[SocketAddr],
) -> Result<Vec<SocketAddr>, DnsError> {
    match from {
        DnsUpstreams::None => Ok(Vec::new()),
        DnsUpstreams::List(list) => {
            for &upstream in list {
                if let Some(&listen) =
                    listen.iter().find(|&&listen| reaches_listener(upstream, listen))
                {
                    return Err(DnsError::Loop { upstream, listen });
                }
            }
            Ok(list.clone())
        }
        DnsUpstreams::ResolvConf(path) if path == Path::new(NO_UPSTREAMS) => Ok(Vec::new()),
        DnsUpstreams::ResolvConf(path) => from_file(path, listen),
    }
}

/// The name servers in `path`, excluding this server.
fn from_file(path: &Path, listen: &[SocketAddr]) -> Result<Vec<SocketAddr>, DnsError> {
    let others = |mut named: Vec<SocketAddr>| {
        named.retain(|&upstream| !listen.iter().any(|&listen| reaches_listener(upstream, listen)));
        named
    };
    let text = read(path)?;
    let named = name_servers(&text);
    if named.is_empty() {
        return Err(DnsError::NoUpstream { path: path.to_owned() });
    }
    let mut named = others(named);
    if named.is_empty() {
        named = others(original_name_servers(path, &text)?);
    }
    if named.is_empty() {
        Err(DnsError::SelfReference { path: path.to_owned() })
    } else {
        Ok(named)
    }
}

/// The name servers from before `causeway sidecar init` rewrote the file. Prefers the backup, which
/// may link to a file that is kept current. The containers of a pod see only the comments in
/// `text`.
fn original_name_servers(path: &Path, text: &str) -> Result<Vec<SocketAddr>, DnsError> {
    let kept = backup_path(path);
    if kept.exists() {
        return read(&kept).map(|text| name_servers(&text));
    }
    Ok(text.lines().filter_map(|line| name_server(line.strip_prefix(ORIGINAL_PREFIX)?)).collect())
}

/// The path of the backup that `causeway sidecar init` makes of a `resolv.conf`.
fn backup_path(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".causeway");
    name.into()
}

fn read(path: &Path) -> Result<String, DnsError> {
    std::fs::read_to_string(path)
        .map_err(|source| DnsError::ResolvConf { path: path.to_owned(), source })
}

/// The addresses of the `nameserver` lines.
fn name_servers(text: &str) -> Vec<SocketAddr> {
    text.lines().filter_map(name_server).collect()
}

fn name_server(line: &str) -> Option<SocketAddr> {
    let mut words = line.split_whitespace();
    let address = words.next().filter(|&word| word == "nameserver").and_then(|_| words.next())?;
    let parsed = parse(address);
    if parsed.is_none() {
        tracing::debug!(address, "skipped a nameserver with an invalid address or interface");
    }
    parsed
}

/// Parses an address, with an interface if it is link-local (`fe80::1%eth0`).
fn parse(address: &str) -> Option<SocketAddr> {
    if let Ok(ip) = address.parse::<IpAddr>() {
        return Some(SocketAddr::new(ip, PORT));
    }
    let (ip, interface) = address.split_once('%')?;
    let index = match interface.parse() {
        Ok(index) => index,
        Err(_) => std::fs::read_to_string(format!(
            "/sys/class/net/{}/ifindex",
            interface.replace('/', "")
        ))
        .ok()?
        .trim()
        .parse()
        .ok()?,
    };
    Some(std::net::SocketAddrV6::new(ip.parse().ok()?, PORT, 0, index).into())
}

/// Whether traffic to `upstream` would reach a socket bound to `listen`.
fn reaches_listener(upstream: SocketAddr, listen: SocketAddr) -> bool {
    let to = upstream.ip().to_canonical();
    let at = listen.ip().to_canonical();
    // This server's sockets on `::` are IPv6-only.
    let any = at.is_unspecified() && at.is_ipv4() == to.is_ipv4();
    let reaches = to == at || (any && (to.is_unspecified() || is_local(to)));
    upstream.port() == listen.port() && reaches
}

/// Whether `ip` is a local address, tested by binding to it.
fn is_local(ip: IpAddr) -> bool {
    ip.is_loopback() || UdpSocket::bind((ip, 0)).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    fn file(text: &str) -> (tempfile::NamedTempFile, DnsUpstreams) {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(text.as_bytes()).unwrap();
        let from = DnsUpstreams::ResolvConf(file.path().to_owned());
        (file, from)
    }

    fn addresses(list: &[&str]) -> Vec<SocketAddr> {
        list.iter().map(|address| address.parse().unwrap()).collect()
    }

    #[test]
    fn upstreams_come_from_the_backup_if_the_file_points_at_us() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("resolv.conf");
        std::fs::write(&path, "nameserver 127.0.0.1\n").unwrap();
        let from = DnsUpstreams::ResolvConf(path.clone());
        let listen = addresses(&["127.0.0.1:53"]);
        assert_eq!(upstreams(&from, &listen).unwrap_err().reason(), "dns-loop");
        std::fs::write(backup_path(&path), "nameserver 127.0.0.1\nnameserver 192.0.2.1\n").unwrap();
        assert_eq!(upstreams(&from, &listen).unwrap(), addresses(&["192.0.2.1:53"]));
        // A name server that the operator set later takes precedence.
        std::fs::write(&path, "nameserver 192.0.2.2\n").unwrap();
        assert_eq!(upstreams(&from, &listen).unwrap(), addresses(&["192.0.2.2:53"]));
    }

    #[test]
    fn without_the_backup_upstreams_come_from_the_file_itself() {
        // The file written by `causeway sidecar init`, as the pod's other containers see it.
        let text = "# written by `causeway sidecar init`\n# before: nameserver 127.0.0.1\n# \
            before: nameserver 192.0.2.1 # x\nnameserver 127.0.0.1\nsearch mesh\n";
        let (_file, from) = file(text);
        assert_eq!(
            upstreams(&from, &addresses(&["127.0.0.1:53"])).unwrap(),
            addresses(&["192.0.2.1:53"])
        );
        // If it points at an address other than this server's, it is read like any other file.
        assert_eq!(
            upstreams(&from, &addresses(&["127.0.0.2:53"])).unwrap(),
            addresses(&["127.0.0.1:53"])
        );
    }

    #[test]
    fn name_servers_are_read_and_our_own_addresses_left_out() {
        let text = "# nameserver 192.0.2.9\nsearch mesh\nnameserver 127.0.0.53\n \
            nameserver\t192.0.2.1 # x\nnameserver 2001:db8::1\nnameserver nonsense\noptions \
            ndots:5\n";
        let (_file, from) = file(text);
        let all = addresses(&["127.0.0.53:53", "192.0.2.1:53", "[2001:db8::1]:53"]);
        assert_eq!(upstreams(&from, &addresses(&["127.0.0.1:53"])).unwrap(), all);
        assert_eq!(upstreams(&from, &addresses(&["127.0.0.53:53"])).unwrap(), all[1..]);
        assert_eq!(upstreams(&from, &addresses(&["0.0.0.0:53"])).unwrap(), all[1..]);
        assert_eq!(upstreams(&from, &addresses(&["127.0.0.53:5353"])).unwrap(), all);
    }

    #[test]
    fn a_loop_is_a_clear_error() {
        let (_file, from) = file("nameserver 127.0.0.1\n");
        let error = upstreams(&from, &addresses(&["127.0.0.1:53"])).unwrap_err();
        assert!(
            error.reason() == "dns-loop" && error.to_string().contains("would loop"),
            "{error}"
        );
        let own = addresses(&["127.0.0.1:5300"]);
        let error =
            upstreams(&DnsUpstreams::List(addresses(&["192.0.2.1:53", "127.0.0.1:5300"])), &own)
                .unwrap_err();
        assert!(error.to_string().contains("127.0.0.1:5300"), "{error}");
        for listen in ["0.0.0.0:5300", "[::ffff:127.0.0.1]:5300"] {
            assert!(
                upstreams(&DnsUpstreams::List(own.clone()), &addresses(&[listen])).is_err(),
                "{listen}"
            );
        }
    }

    #[test]
    fn missing_name_servers_are_an_error_unless_upstreams_are_off() {
        let (_file, from) = file("search mesh\n");
        assert_eq!(upstreams(&from, &[]).unwrap_err().reason(), "dns-no-upstream");
        let missing = DnsUpstreams::ResolvConf("/nonexistent/resolv.conf".into());
        assert_eq!(upstreams(&missing, &[]).unwrap_err().reason(), "dns-resolv-conf");
        let nobody = DnsUpstreams::ResolvConf(NO_UPSTREAMS.into());
        for from in [DnsUpstreams::None, nobody] {
            assert!(upstreams(&from, &[]).unwrap().is_empty(), "{from:?}");
        }
    }
}
