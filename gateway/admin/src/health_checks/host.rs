//! Checks the host: clock, socket buffers, path MTU and CPU.

use causeway_api::CheckResult;
use causeway_api::check::{ok, warning};
use causeway_api::text::{format_rough_duration, pluralize};
use causeway_model::{ClusterName, NodeId};
use causeway_transport::forward::SOCKET_BUFFER;
use std::net::SocketAddr;
use std::time::Duration;

/// Clock skew above this is reported. Certificates tolerate 5 minutes.
pub(crate) const MAX_CLOCK_SKEW_SECS: u64 = 60;
/// A process that waits for a CPU for this share of the time is starved.
const MAX_CPU_WAIT_PERCENT: u8 = 50;
/// QUIC's smallest datagram of 1,200 bytes, with UDP and IP headers.
const MIN_MTU_V4: u32 = 1228;
const MIN_MTU_V6: u32 = 1248;

/// How many seconds another gateway's clock is ahead of the local one.
pub(super) struct ClockOffset {
    pub(super) node: NodeId,
    /// The gateway's cluster, if it is a linked one. Its offset dates from the hello, whereas
    /// siblings report their time continuously.
    pub(super) cluster: Option<ClusterName>,
    pub(super) ahead: i64,
}

impl ClockOffset {
    pub(super) fn is_skewed(&self) -> bool {
        self.ahead.unsigned_abs() > MAX_CLOCK_SKEW_SECS
    }

    fn describe(&self) -> String {
        let direction = if self.ahead > 0 { "ahead" } else { "behind" };
        let by = format_rough_duration(Duration::from_secs(self.ahead.unsigned_abs()));
        match &self.cluster {
            Some(cluster) => {
                format!("gateway {} of {cluster} was {by} {direction} when it connected", self.node)
            }
            None => format!("gateway {} of this cluster is {by} {direction}", self.node),
        }
    }
}

/// Whether the local clock is the only one that disagrees with several others.
pub(super) fn is_own_clock_wrong(others: &[ClockOffset]) -> bool {
    others.len() > 1 && others.iter().all(ClockOffset::is_skewed)
}

/// Compares the local clock with those of siblings and of gateways in linked clusters.
pub(super) fn clock(now: u64, others: &[ClockOffset]) -> CheckResult {
    const NAME: &str = "clock";
    let skewed = others.iter().filter(|other| other.is_skewed());
    let skewed: Vec<String> = skewed.map(ClockOffset::describe).collect();
    if skewed.is_empty() {
        let compared = match others.len() {
            0 => "not compared: no other gateway has reported its time".to_owned(),
            count => {
                format!(
                    "within {MAX_CLOCK_SKEW_SECS} s of the clocks of {}",
                    pluralize(count, "other gateway")
                )
            }
        };
        return ok(NAME, format!("unix time {now} here; {compared}"));
    }
    let cause = if is_own_clock_wrong(others) {
        "all other clocks differ: this gateway's clock is probably wrong"
    } else {
        "one of the two clocks is wrong; certificates are refused if the skew exceeds 5 minutes"
    };
    let fix = "synchronize both with NTP (`timedatectl` on each host shows whether it is enabled); \
        then wait, or reconnect with `causeway link pause` and `causeway link resume`";
    warning(NAME, format!("unix time {now} here; {}", skewed.join("; ")), cause, fix)
}

/// Checks the MTU of the route to each other gateway. Only sidecars measure whole paths.
pub(super) fn path_mtu(routes: &[(SocketAddr, u32)]) -> CheckResult {
    const NAME: &str = "path MTU";
    let needed = |addr: &SocketAddr| if addr.is_ipv4() { MIN_MTU_V4 } else { MIN_MTU_V6 };
    let Some((addr, mtu)) = routes.iter().find(|(addr, mtu)| *mtu < needed(addr)) else {
        let seen = "not measured here: each connection between sidecars discovers its own, \
            starting at 1200 bytes; no route to a gateway is known to be below that";
        return ok(NAME, seen);
    };
    let cause = format!(
        "QUIC needs an MTU of at least {} bytes: probes and small packets get through, but \
         handshakes and data do not",
        needed(addr)
    );
    let fix = format!(
        "raise the MTU of the interface, tunnel or route to at least 1280; `ip route get {0}` and \
         `tracepath {0}` on the gateway's host show where it is limited",
        addr.ip()
    );
    warning(NAME, format!("{mtu} bytes to {addr}"), cause, fix)
}

/// Checks the share of the last seconds in which a process waited for a CPU.
pub(crate) fn cpu_wait(percent: u8) -> CheckResult {
    const NAME: &str = "CPU";
    let seen = format!("waited for a CPU for {percent} % of the last seconds");
    if percent < MAX_CPU_WAIT_PERCENT {
        return ok(NAME, seen);
    }
    let cause = "the host is overloaded or a CPU limit throttles the process, which delays traffic";
    let fix = "raise its CPU limit or request, or move other work off its host; `top` and \
        /proc/pressure/cpu there show the load";
    warning(NAME, seen, cause, fix)
}

/// Checks the granted socket buffers. Sizes are in bytes as the kernel reports them: twice the
/// usable size.
pub(super) fn buffers(receive: usize, send: usize) -> [CheckResult; 2] {
    [
        buffer("socket receive buffer", "net.core.rmem_max", receive / 2),
        buffer("socket send buffer", "net.core.wmem_max", send / 2),
    ]
}

fn buffer(name: &str, sysctl: &str, granted: usize) -> CheckResult {
    let seen = format!("{} KiB of {} KiB", granted / 1024, SOCKET_BUFFER / 1024);
    if granted >= SOCKET_BUFFER {
        return ok(name, seen);
    }
    let cause = format!(
        "{sysctl} on this host is below the requested size: bursts overflow the socket buffer and \
         packets are lost"
    );
    warning(
        name,
        seen,
        cause,
        format!(
            "run `sysctl -w {sysctl}={SOCKET_BUFFER}`, persist it in /etc/sysctl.d, and restart \
             the gateway"
        ),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_api::CheckState;

    #[test]
    fn a_small_buffer_names_the_setting() {
        let [receive, send] = buffers(2 * SOCKET_BUFFER, 425_984);
        assert_eq!((receive.state.as_str(), send.state.as_str()), ("ok", "warning"));
        assert_eq!(send.seen, "208 KiB of 4096 KiB");
        assert!(send.fix.unwrap().contains("sysctl -w net.core.wmem_max=4194304"));
    }

    #[test]
    fn unknown_values_are_reported_as_unknown() {
        assert!(clock(1_700_000_000, &[]).seen.contains("not compared"));
        assert!(path_mtu(&[]).seen.contains("not measured"));
    }

    #[test]
    fn clock_skew_names_the_gateway() {
        let peer = |name: &str, ahead| ClockOffset {
            node: NodeId(7),
            cluster: Some(name.parse().unwrap()),
            ahead,
        };
        let sibling = |ahead| ClockOffset { node: NodeId(2), cluster: None, ahead };
        assert_eq!(
            clock(1_700_000_000, &[peer("phx", 60), peer("fra", -60)]).state,
            CheckState::Ok
        );
        let one = clock(1_700_000_000, &[peer("phx", -90), peer("fra", 1)]);
        assert_eq!(one.state, CheckState::Warning);
        assert!(
            one.seen.ends_with("gateway 0000000000000007 of phx was 90 s behind when it connected"),
            "{}",
            one.seen
        );
        let all = clock(1_700_000_000, &[peer("phx", 400), peer("fra", 390)]);
        assert!(all.cause.unwrap().starts_with("all other clocks differ: this gateway's clock"));
        let own = clock(1_700_000_000, &[sibling(3_600), peer("fra", 1)]);
        assert_eq!(own.state, CheckState::Warning);
        assert!(
            own.seen.ends_with("gateway 0000000000000002 of this cluster is 60 minutes ahead"),
            "{}",
            own.seen
        );
        assert_eq!(clock(1_700_000_000, &[sibling(-60)]).state, CheckState::Ok);
    }
}
