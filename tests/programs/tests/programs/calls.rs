//! The calls that each client makes, and their expected results.

use crate::accounts::{APPLICATION, Account, run_while_it_prints};
use crate::mesh::Clusters;
use crate::servers::{PASSWORD, Program, Servers, key};
use crate::system_resolver::{Family, address, application};
use serde_json::Value;
use std::time::Instant;

/// UDP load and loss limits.
struct Stream {
    /// The constant-rate stream: bytes per datagram, datagrams per second, and seconds.
    steady: [u32; 3],
    /// Maximum round-trip loss, as a fraction.
    loss: f64,
    /// The bandwidth and maximum loss for iperf3.
    bandwidth: &'static str,
    iperf_loss: f64,
}

/// Checks connectivity only. A debug build on a busy machine can stall until queues overflow.
const USUAL: Stream =
    Stream { steady: [1400, 500, 2], loss: 0.1, bandwidth: "5M", iperf_loss: 0.1 };
/// Checks performance. Used with `CAUSEWAY_SLOW=1`, for optimized binaries on an idle machine.
const MEASURED: Stream =
    Stream { steady: [1400, 5000, 5], loss: 0.001, bandwidth: "20M", iperf_loss: 0.01 };

fn stream() -> Stream {
    if causeway_test_mesh::is_measured() { MEASURED } else { USUAL }
}

/// Runs every program over one address family, and prints how long each took.
#[track_caller]
pub(crate) fn all(clusters: &Clusters, servers: &Servers, family: Family) {
    for &program in &servers.programs {
        let began = Instant::now();
        let said = match program {
            Program::Curl => curl(clusters, family),
            Program::Redis => redis(clusters, family),
            Program::Postgres => postgres(clusters, family),
            Program::Iperf => iperf(clusters, family),
            Program::Ssh => ssh(clusters, family),
            Program::Websocket => websocket(clusters, servers, family),
            Program::Datagrams => datagrams(clusters, servers, family),
        };
        println!("{program:?} over IPv{} in {:.2?}: {said}", family.digit(), began.elapsed());
    }
}

fn curl(clusters: &Clusters, family: Family) -> String {
    let curl = format!("curl --silent --show-error --fail --max-time 20 -{}", family.digit());
    let web = "http://web.shop.mesh";
    assert_eq!(application(clusters, &format!("{curl} {web}/")).ok(), "web");
    let line = format!(
        "{curl} --output /dev/null --write-out '%{{size_download}} %{{speed_download}}' \
         {web}/bytes/20000000"
    );
    let said = application(clusters, &line).ok();
    let (size, speed) = said.split_once(' ').expect("two words");
    assert_eq!(size, "20000000");
    // Fifty requests in parallel.
    let many = application(
        clusters,
        &format!("{curl} --parallel --parallel-immediate '{web}/bytes/1000?[1-50]'"),
    )
    .ok();
    assert_eq!(many.len(), 50 * 1000);
    format!("{speed} bytes/s")
}

fn redis(clusters: &Clusters, family: Family) -> String {
    let cli = format!("redis-cli -h {}", address(clusters, "cache.shop.mesh", family));
    assert_eq!(application(clusters, &format!("{cli} ping")).ok(), "PONG");
    let value = "x".repeat(100_000);
    assert_eq!(application(clusters, &format!("{cli} set key {value}")).ok(), "OK");
    assert_eq!(application(clusters, &format!("{cli} get key")).ok(), value);
    // Many commands on one connection, by name instead of address. Each waits for the previous
    // reply and for ten process wakeups, so the total time depends on the machine's load.
    let line = "redis-cli -h cache.shop.mesh -r 2000 incr count";
    let client = clusters.network.hosts.name("client");
    let counts = run_while_it_prints(&client, Account::User(APPLICATION), line);
    let last: u32 = counts.last().and_then(|count| count.parse().ok()).expect("a number");
    assert_eq!((counts.len(), last % 2000), (2000, 0), "{last}");
    format!("{last} increments")
}

fn postgres(clusters: &Clusters, family: Family) -> String {
    let address = address(clusters, "db.shop.mesh", family);
    let psql = |query: &str| {
        let line = format!(
            "PGPASSWORD={PASSWORD} psql --no-psqlrc --host {address} --username app --dbname \
             postgres -Atc \"{query}\""
        );
        application(clusters, &line).ok()
    };
    assert_eq!(psql("select sum(x) from generate_series(1, 100000) x"), "5000050000");
    let rows = psql("select x, repeat('row', 20) from generate_series(1, 20000) x");
    assert_eq!(rows.lines().count(), 20_000);
    let from = psql("select host(inet_client_addr())");
    assert_eq!(from, "127.0.0.6", "where the server sees its clients");
    format!("{} bytes of rows", rows.len())
}

fn iperf(clusters: &Clusters, family: Family) -> String {
    let client = format!(
        "iperf3 --json --connect-timeout 10000 --client perf.shop.mesh -{}",
        family.digit()
    );
    let json = |flags: &str| -> Value {
        let ran = application(clusters, &format!("{client} {flags}"));
        serde_json::from_str(&ran.clone().ok()).unwrap_or_else(|error| panic!("{error}: {ran:?}"))
    };
    let speed = |said: &Value| {
        let received = &said["end"]["sum_received"];
        assert!(received["bytes"].as_f64().is_some_and(|bytes| bytes > 0.0), "{said}");
        received["bits_per_second"].as_f64().unwrap() / 1e6
    };
    let up = json("--bytes 20M");
    let down = json("--bytes 20M --reverse --parallel 2");
    let Stream { bandwidth, iperf_loss, .. } = stream();
    let datagrams = |flags: &str| {
        let said = json(&format!("--udp --bandwidth {bandwidth} --time 1 {flags}"));
        let sum = &said["end"]["sum"];
        let lost = sum["lost_packets"].as_f64().unwrap();
        let packets = sum["packets"].as_f64().unwrap();
        assert!(
            packets > 10.0 && lost <= (packets * iperf_loss).max(1.0),
            "{lost} of {packets} are lost: {sum}"
        );
        format!("{lost} of {packets}")
    };
    // On loopback, iperf3's default length exceeds the size of a mesh datagram.
    let small = datagrams("--length 1200");
    let large = datagrams("");
    format!(
        "TCP {:.0} Mbit/s, back {:.0}; UDP {small} lost, and {large} large ones",
        speed(&up),
        speed(&down)
    )
}

fn ssh(clusters: &Clusters, family: Family) -> String {
    let ssh = format!(
        "ssh -{} -F none -i {} -o BatchMode=yes -o StrictHostKeyChecking=no -o \
         UserKnownHostsFile=/dev/null -o LogLevel=ERROR root@host.ops.mesh",
        family.digit(),
        key(clusters).display()
    );
    assert_eq!(application(clusters, &format!("{ssh} 'echo $((6 * 7))'")).ok(), "42");
    assert_eq!(
        application(clusters, &format!("head -c 3000000 /dev/zero | {ssh} wc -c")).ok(),
        "3000000"
    );
    let refused = application(clusters, &format!("{ssh} 'exit 7'"));
    assert_eq!(refused.code, Some(7), "{refused:?}");
    "a command, 3 MB through it, and its exit code".to_owned()
}

fn websocket(clusters: &Clusters, servers: &Servers, family: Family) -> String {
    let line =
        format!("{} websocket chat.shop.mesh:8081 {}", servers.own.display(), family.digit());
    application(clusters, &line).ok()
}

fn datagrams(clusters: &Clusters, servers: &Servers, family: Family) -> String {
    let Stream { steady: [bytes, rate, seconds], loss, .. } = stream();
    let line = format!(
        "{} datagrams voice.media.mesh:4000 {} {bytes} {rate} {seconds}",
        servers.own.display(),
        family.digit()
    );
    let said = application(clusters, &line).ok();
    let counted: Value = serde_json::from_str(&said).unwrap();
    let sent = counted["sent"].as_f64().unwrap();
    let back = counted["back"].as_f64().unwrap();
    let lost = (sent - back) / sent;
    assert!(lost < loss, "{:.3} % of a stream to and fro is lost: {said}", lost * 100.0);
    assert!(counted["per_second"].as_f64().unwrap() > f64::from(rate) * 0.9, "{said}");
    format!("{said}, {:.3} % lost to and fro", lost * 100.0)
}
