//! The federation importer: encodes, frames, decodes and applies every update.

use crate::args::Args;
use crate::latencies::millis;
use crate::results::Figures;
use crate::services::{all, encoded, exporter, facts, summary};
use crate::{memory, process};
use causeway_links::{DigestAction, Exporter, ImportRules, PeerImports, SnapshotFetch};
use causeway_model::NodeId;
use causeway_wire::codec::{FrameDecoder, Message};
use causeway_wire::link::LinkMessage;
use std::time::{Duration, Instant};

/// The memory goal per imported service, in bytes.
pub(crate) const SERVICE_BYTES: f64 = 400.0;
/// The goal for a full sync of all services, in seconds.
pub(crate) const FULL_SYNC_S: f64 = 30.0;

/// Runs once for each number of sending gateways.
pub(crate) fn run(args: &Args, figures: &mut Figures) {
    let of = format!("{} x {}", args.clusters, args.services);
    for &gateways in &args.gateways {
        full_sync(args, gateways, &format!("{of}, {gateways} gateways each"), figures);
    }
    changes(args, figures);
}

fn full_sync(args: &Args, gateways: u64, of: &str, figures: &mut Figures) {
    let resident = process::pss(std::process::id());
    let mut peers = Vec::with_capacity(args.clusters as usize);
    let mut sync = Duration::ZERO;
    let mut bytes = 0;
    let mut sent_bytes = 0;
    for cluster in 0..args.clusters {
        let exporter = exporter(cluster, args.services);
        let mut frames = encoded(exporter.snapshot()).to_vec();
        frames.extend_from_slice(&encoded([exporter.digest()]));
        sent_bytes += frames.len();
        drop(exporter);
        let before = memory::in_use();
        let begun = process::thread_worked();
        let mut imports = PeerImports::new(ImportRules::new(facts(cluster)));
        let nodes: Vec<NodeId> = (1..=gateways).map(NodeId).collect();
        // Half of the senders connect at once, the rest later.
        let (first, later) = nodes.split_at(nodes.len().div_ceil(2));
        let now = Instant::now();
        receive(&mut imports, now, first, &frames);
        receive(&mut imports, now, later, &frames);
        sync += process::thread_worked() - begun;
        bytes += memory::in_use() - before;
        assert_eq!(imports.len() as u64, args.services);
        peers.push(imports);
    }
    let count = f64::from(args.clusters) * args.services as f64;
    figures.record_with_goal(
        format!("{of}: heap per service"),
        bytes as f64 / count,
        "bytes",
        SERVICE_BYTES,
    );
    let resident = process::pss(std::process::id()) - resident;
    if gateways == args.gateways[0] {
        // Later runs reuse the pages that the first one freed.
        figures.record(format!("{of}: PSS per service"), resident / count, "bytes");
    }
    figures.record_with_goal(
        format!("{of}: CPU time of a full sync"),
        sync.as_secs_f64(),
        "s",
        FULL_SYNC_S,
    );
    figures.record(format!("{of}: snapshot size per service"), sent_bytes as f64 / count, "bytes");
    drop(peers);
}

/// Delivers `bytes` from all `nodes` concurrently, in chunks, as streams do.
fn receive(imports: &mut PeerImports, now: Instant, nodes: &[NodeId], bytes: &[u8]) {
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
            assert_eq!(
                imports.handle_digest(now, node, &digest, SnapshotFetch::Allowed).action,
                DigestAction::InSync
            );
        }
        other => panic!("{other:?}"),
    }
}

/// Measures a change of one service, and the steady state.
fn changes(args: &Args, figures: &mut Figures) {
    const ROUNDS: u32 = 100;
    let mut exporter = exporter(0, args.services);
    let mut imports = PeerImports::new(ImportRules::new(facts(0)));
    let now = Instant::now();
    let node = NodeId(1);
    receive(&mut imports, now, &[node], &encoded(exporter.snapshot()));
    let mut adding = Duration::ZERO;
    let mut taking = Duration::ZERO;
    let mut size = 0;
    for round in 0..ROUNDS {
        let (_, have) = exporter.position();
        let mut desired = all(0, args.services);
        let mut changed = summary(0, u64::from(round) % args.services);
        changed.healthy -= 1 + round / 2 % 10;
        desired.insert(changed.handle, changed);
        let begun = process::thread_worked();
        let outcome = exporter.set_exports(desired);
        adding += process::thread_worked() - begun;
        // The service changed in the previous round also reverts.
        assert!((1..=2).contains(&outcome.changed), "{outcome:?}");
        let frames = exporter.resume((exporter.position().0, have)).unwrap();
        let delta = encoded(frames);
        size = delta.len() / outcome.changed;
        let begun = process::thread_worked();
        let mut decoder = FrameDecoder::new();
        decoder.push(&delta);
        while let Some(frame) = decoder.next_frame().unwrap() {
            take(&mut imports, now, node, LinkMessage::from_frame(&frame).unwrap().unwrap());
        }
        taking += process::thread_worked() - begun;
    }
    figures.record("delta of one service, on the wire", size as f64, "bytes");
    figures.record(
        format!("comparing {} exports, one of which changed", args.services),
        millis(adding / ROUNDS),
        "ms",
    );
    figures.record("applying a delta of two services", millis(taking / ROUNDS) * 1e3, "us");
    digests(&exporter, &mut imports, figures);
}

fn digests(exporter: &Exporter, imports: &mut PeerImports, figures: &mut Figures) {
    const ROUNDS: u32 = 10_000;
    let now = Instant::now();
    let begun = process::thread_worked();
    let mut bytes = encoded([exporter.digest()]);
    for _ in 0..ROUNDS {
        bytes = encoded([exporter.digest()]);
        let mut decoder = FrameDecoder::new();
        decoder.push(&bytes);
        let frame = decoder.next_frame().unwrap().unwrap();
        take(imports, now, NodeId(1), LinkMessage::from_frame(&frame).unwrap().unwrap());
    }
    let each = (process::thread_worked() - begun) / ROUNDS;
    figures.record("creating, sending and comparing a digest", millis(each) * 1e3, "us");
    figures.record("digest, on the wire", bytes.len() as f64, "bytes");
}
