//! Measures the memory per imported service and the duration of a cold sync. The normal run uses up
//! to 20 linked clusters of 5,000 services, and `--ignored` uses 100. Run with `--nocapture` to see
//! the figures.

#![allow(clippy::unwrap_used, unsafe_code, reason = "a test; it counts allocations")]

use causeway_links::{DigestAction, Exporter, ImportRules, PeerImports, SnapshotFetch};
use causeway_model::{ClusterFacts, ClusterId, Epoch, Locality, NodeId, ServiceHandle};
use causeway_wire::codec::{FrameDecoder, Message};
use causeway_wire::link::LinkMessage;
use causeway_wire::view::ExportSummary;
use std::alloc::{GlobalAlloc, Layout, System};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// The bytes in use, modeled on glibc's allocator: an 8-byte header, rounded up to a multiple of
/// 16, and at least 32.
static IN_USE: AtomicUsize = AtomicUsize::new(0);
/// Serializes the measurements.
static ALONE: Mutex<()> = Mutex::new(());
/// The maximum bytes per imported service, including all overhead.
const LIMIT: usize = 400;

struct Counting;

fn cost(layout: Layout) -> usize {
    (layout.size() + 8).next_multiple_of(16).max(32)
}

// SAFETY: every call is forwarded unchanged to the system allocator. Counting does not affect the
// allocations.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        IN_USE.fetch_add(cost(layout), Ordering::Relaxed);
        // SAFETY: the caller upholds the same contract that `System` requires.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        IN_USE.fetch_sub(cost(layout), Ordering::Relaxed);
        // SAFETY: as above.
        unsafe { System.dealloc(pointer, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

fn facts(cluster: u32) -> ClusterFacts {
    ClusterFacts {
        name: format!("c{cluster}").parse().unwrap(),
        id: ClusterId::new(cluster + 2).unwrap(),
        trust_domain: format!("c{cluster}.mesh").parse().unwrap(),
        locality: Locality { region: "us-phoenix-1".into(), zone: "PHX-AD-1".into() },
    }
}

/// A typical service: two ports, two identities and endpoints in three zones.
fn summary(cluster: u32, number: u64) -> ExportSummary {
    let name = format!("payments-{number:05}");
    let identity =
        |account: &str| format!("spiffe://c{cluster}.mesh/ns/shop/sa/{account}").parse().unwrap();
    let zone = |zone: u32| {
        (Locality { region: "us-phoenix-1".into(), zone: format!("PHX-AD-{zone}") }, 3 + zone)
    };
    ExportSummary {
        name: format!("{name}.shop").parse().unwrap(),
        handle: ServiceHandle((number + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15)),
        ports: vec!["80/http".parse().unwrap(), "9090/grpc".parse().unwrap()].try_into().unwrap(),
        identities: vec![identity(&name), identity("deploy")],
        healthy: 14,
        total: 15,
        localities: (1..4).map(zone).collect(),
    }
}

/// The encoded frames that one cluster sends on a new connection.
fn told(cluster: u32, services: u64) -> Vec<u8> {
    let mut exporter = Exporter::new(Epoch(1));
    let all: BTreeMap<_, _> =
        (0..services).map(|n| summary(cluster, n)).map(|s| (s.handle, s)).collect();
    assert!(exporter.set_exports(all).skipped.is_empty());
    let frames = exporter.snapshot().into_iter().map(LinkMessage::from);
    let digest = LinkMessage::from(exporter.digest());
    frames.chain([digest]).flat_map(|message| message.to_frame().unwrap()).collect()
}

/// Delivers `bytes` from all `nodes` concurrently, in chunks, as streams would.
fn hear(imports: &mut PeerImports, now: Instant, nodes: &[NodeId], bytes: &[u8]) {
    let mut decoders: Vec<_> = nodes.iter().map(|node| (*node, FrameDecoder::new())).collect();
    for node in nodes {
        imports.handle_open(now, *node).unwrap();
    }
    for piece in bytes.chunks(64 << 10) {
        for (node, decoder) in &mut decoders {
            decoder.push(piece);
            while let Some(frame) = decoder.next_frame().unwrap() {
                take(imports, now, *node, LinkMessage::from_frame(&frame).unwrap().unwrap());
            }
        }
    }
}

fn take(imports: &mut PeerImports, now: Instant, node: NodeId, message: LinkMessage) {
    match message {
        LinkMessage::Exports(exports) => {
            assert_eq!(imports.handle_exports(now, node, exports).unwrap().refused_count, 0);
        }
        LinkMessage::Digest(digest) => {
            let told = imports.handle_digest(now, node, &digest, SnapshotFetch::Allowed);
            assert_eq!(told.action, DigestAction::InSync);
        }
        other => unreachable!("{other:?}"),
    }
}

/// The CPU time of this thread. Wall time is unreliable because other tests share the machine.
fn worked() -> Duration {
    let stat = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap();
    Duration::from_nanos(stat.split_whitespace().next().unwrap().parse().unwrap())
}

struct Measured {
    bytes_per_service: usize,
    sync: Duration,
}

/// Imports `clusters` clusters, each with `services` services and `gateways` gateways that send
/// them.
fn measure(clusters: u32, services: u64, gateways: u64) -> Measured {
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    let mut all = Vec::with_capacity(clusters as usize);
    let mut sync = Duration::ZERO;
    let mut bytes = 0;
    for cluster in 0..clusters {
        let told = told(cluster, services);
        let before = IN_USE.load(Ordering::Relaxed);
        let start = Instant::now();
        let begun = worked();
        let mut imports = PeerImports::new(ImportRules::new(facts(cluster)));
        let nodes: Vec<NodeId> = (1..=gateways).map(NodeId).collect();
        // Half of the gateways send concurrently at first, and the rest later.
        let (first, later) = nodes.split_at(nodes.len().div_ceil(2));
        hear(&mut imports, start, first, &told);
        hear(&mut imports, start, later, &told);
        sync += worked() - begun;
        bytes += IN_USE.load(Ordering::Relaxed) - before;
        assert_eq!(imports.len() as u64, services);
        all.push(imports);
    }
    let count = clusters as usize * usize::try_from(services).unwrap();
    let measured = Measured { bytes_per_service: bytes / count, sync };
    println!(
        "{clusters} clusters x {services} services from {gateways} gateways: {} bytes a service, \
         cold sync in {:?}",
        measured.bytes_per_service, measured.sync
    );
    measured
}

#[test]
fn an_import_from_one_gateway_is_small() {
    assert!(measure(20, 5_000, 1).bytes_per_service < LIMIT);
}

#[test]
fn an_import_from_three_gateways_is_small() {
    assert!(measure(6, 5_000, 3).bytes_per_service < LIMIT);
}

#[test]
#[ignore = "a measurement of a minute without optimisation"]
fn five_hundred_thousand_services_are_synced_within_half_a_minute() {
    for gateways in [1, 3] {
        let measured = measure(100, 5_000, gateways);
        assert!(measured.bytes_per_service < LIMIT);
        assert!(measured.sync < Duration::from_secs(30), "{:?}", measured.sync);
    }
}
