use super::*;
use crate::fixture::cluster_facts as cluster;

const LATENCY: Duration = Duration::from_millis(40);
const STEP: Duration = Duration::from_millis(10);

fn id(cluster: u32, node: u64) -> GatewayId {
    GatewayId { cluster: ClusterId::new(cluster).unwrap(), node: NodeId(node) }
}

fn end(cluster: u32, node: u64) -> GatewayId {
    GatewayId { cluster: ClusterId::new(cluster).unwrap(), node: NodeId(node) }
}

/// The link monitor of gateway `own` for the link between iad (1) and phx (2).
fn health(own: GatewayId) -> LinkMonitor {
    let [iad, phx] = [cluster("iad", 1), cluster("phx", 2)];
    let (own_facts, peer) = if own.cluster == iad.id { (iad, phx) } else { (phx, iad) };
    LinkMonitor::new(&own_facts, own.node, &peer)
}

enum SentMessage {
    Heartbeat(Heartbeat),
    Reports(PairReports),
}

/// Simulates gateways 1 and 2 of iad and phx, with a connection for every cross-cluster pair. The
/// directions in `cut` drop all messages.
struct World {
    start: Instant,
    now: Instant,
    gateways: BTreeMap<GatewayId, LinkMonitor>,
    feeds: BTreeMap<(GatewayId, GatewayId), HealthFeed>,
    cut: Vec<(GatewayId, GatewayId)>,
    under_way: Vec<(Instant, GatewayId, GatewayId, SentMessage)>,
}

impl World {
    fn new() -> Self {
        let now = Instant::now();
        let ids = [id(1, 1), id(1, 2), id(2, 1), id(2, 2)];
        let mut world = Self {
            start: now,
            now,
            gateways: ids.map(|own| (own, health(own))).into(),
            feeds: BTreeMap::new(),
            cut: Vec::new(),
            under_way: Vec::new(),
        };
        for own in ids {
            for peer in ids.into_iter().filter(|peer| peer.cluster != own.cluster) {
                let feed = world.gateways.get_mut(&own).unwrap().handle_open(now, peer.node);
                world.feeds.insert((own, peer), feed);
            }
        }
        world
    }

    fn send(&mut self, from: GatewayId, to: GatewayId, said: SentMessage) {
        if !self.cut.contains(&(from, to)) {
            self.under_way.push((self.now + LATENCY, from, to, said));
        }
    }

    fn step(&mut self) {
        self.now += STEP;
        let now = self.now;
        let knows = |_| true;
        for (_, from, to, said) in self.under_way.extract_if(.., |(at, ..)| *at <= now) {
            let health = self.gateways.get_mut(&to).unwrap();
            match said {
                SentMessage::Heartbeat(heartbeat) => {
                    health.handle_heartbeat(now, from.node, &heartbeat)
                }
                SentMessage::Reports(reports) if from.cluster == to.cluster => {
                    health.handle_sibling_reports(now, &reports, knows);
                }
                SentMessage::Reports(reports) => health.handle_peer_reports(now, &reports, knows),
            }
        }
        for own in self.gateways.keys().copied().collect::<Vec<_>>() {
            let unix_ms = self.unix_ms();
            let Some(reports) = self.gateways.get_mut(&own).unwrap().poll(now, unix_ms) else {
                continue;
            };
            let sibling = id(own.cluster.get(), 3 - own.node.0);
            self.send(own, sibling, SentMessage::Reports(reports));
        }
        let mut said = Vec::new();
        for ((from, to), feed) in &mut self.feeds {
            if feed.heartbeats.has_changed().unwrap() {
                said.extend(
                    feed.heartbeats
                        .borrow_and_update()
                        .map(|beat| (*from, *to, SentMessage::Heartbeat(beat))),
                );
            }
            if feed.reports.has_changed().unwrap() {
                let reports = (**feed.reports.borrow_and_update()).clone();
                said.push((*from, *to, SentMessage::Reports(reports)));
            }
        }
        said.into_iter().for_each(|(from, to, said)| self.send(from, to, said));
    }

    fn unix_ms(&self) -> u64 {
        1_800_000_000_000 + u64::try_from((self.now - self.start).as_millis()).unwrap()
    }

    fn run(&mut self, time: Duration) {
        let end = self.now + time;
        while self.now < end {
            self.step();
        }
    }

    /// The status that `own` reports for its pair with `peer`.
    fn words(&self, own: GatewayId, peer: GatewayId) -> String {
        let health = &self.gateways[&own];
        health.describe(health.pair(self.now, peer.node).unwrap().verdict.unwrap())
    }
}

#[test]
fn both_ends_measure_a_pair_and_report_the_failed_direction() {
    let mut world = World::new();
    world.run(Duration::from_secs(5));
    let a = id(1, 1);
    let b = id(2, 2);
    for (own, peer) in [(a, b), (b, a)] {
        let pair = world.gateways[&own].pair(world.now, peer.node).unwrap();
        assert!(
            pair.rtt.unwrap() >= LATENCY * 2 && pair.rtt.unwrap() < LATENCY * 2 + STEP * 3,
            "{pair:?}"
        );
        assert_eq!(
            (pair.loss_in, pair.loss_out, pair.verdict),
            (Some(0), Some(0), Some(PairConnectivity::Up))
        );
    }
    world.cut.push((a, b));
    world.run(Duration::from_secs(3));
    let lost = "one-way: iad/0000000000000001 -> phx/0000000000000002 is lost";
    assert_eq!([world.words(a, b), world.words(b, a)], [lost, lost]);
    assert!(!world.gateways[&a].is_one_way(world.now), "three other pairs are up");
    assert_eq!(world.words(a, id(2, 1)), "up");
    world.run(Duration::from_secs(60));
    assert_eq!([world.words(a, b), world.words(b, a)], [lost, lost], "it stays so");
    world.cut.clear();
    world.run(Duration::from_secs(3));
    assert_eq!([world.words(a, b), world.words(b, a)], ["up", "up"]);
}

#[test]
fn a_link_is_one_way_when_no_pair_works_in_both_directions() {
    let mut world = World::new();
    world.run(Duration::from_secs(5));
    // Each direction works for only some pairs, so gateways learn the full state through their
    // siblings.
    let a = [id(1, 1), id(1, 2)];
    let b = [id(2, 1), id(2, 2)];
    world.cut.extend([(a[0], b[0]), (b[1], a[1]), (a[0], b[1]), (b[0], a[1])]);
    world.run(Duration::from_secs(4));
    for own in a.into_iter().chain(b) {
        assert!(world.gateways[&own].is_one_way(world.now), "{own:?}");
    }
}

#[test]
fn a_flapping_peer_causes_at_most_ten_messages_a_second() {
    let start = Instant::now();
    let mut health = health(id(1, 1));
    let feed = health.handle_open(start, NodeId(1));
    let mut heartbeats = 0;
    let mut told = 0;
    let mut beats = feed.heartbeats;
    let mut reports = feed.reports;
    for ms in 0..10_000_u64 {
        let now = start + Duration::from_millis(ms);
        let status = u8::try_from(ms % 4).unwrap();
        let heartbeat = Heartbeat {
            seq: ms,
            unix_ms: ms,
            last_received_seq: ms,
            received: ms,
            received_ago_ms: 0,
            status,
        };
        health.handle_heartbeat(now, NodeId(1), &heartbeat);
        let said = |node| causeway_wire::link::PairReport {
            from: end(1, 2),
            to: end(2, node),
            unix_ms: ms,
            received_ago_ms: 0,
            reported_ago_ms: 0,
            status,
        };
        let many = PairReports { reports: (1..=1000).map(said).collect() };
        health.handle_peer_reports(now, &many, |_| true);
        told += usize::from(
            health.poll(now, ms).is_some_and(|told| told.reports.len() <= MAX_PAIR_REPORTS),
        );
        heartbeats += usize::from(beats.has_changed().unwrap());
        assert!(reports.borrow_and_update().reports.len() <= MAX_PAIR_REPORTS);
        beats.mark_unchanged();
    }
    assert!((20..=100).contains(&told), "{told} messages to each sibling in 10 s");
    assert!((20..=100).contains(&heartbeats), "{heartbeats} heartbeats in 10 s");
}

#[test]
fn polls_are_timely_and_not_continuous() {
    let start = Instant::now();
    let mut health = health(id(1, 1));
    let _pulse = health.handle_open(start, NodeId(1));
    health.handle_closed(start, NodeId(1));
    let mut now = start;
    let mut looks = 0;
    while now < start + Duration::from_secs(10) {
        looks += 1;
        health.poll(now, 0);
        let wake = health.poll_timeout(now);
        assert!(wake > now, "a loop that never rests");
        now = wake.min(now + HEARTBEAT_INTERVAL);
    }
    assert!((20..=101).contains(&looks), "{looks}");
    let verdict = health.pair(now, NodeId(1)).unwrap().verdict;
    assert_eq!(verdict, Some(PairConnectivity::Silent), "nothing was ever heard");
}

#[test]
fn every_connection_of_a_pair_sends_the_same_heartbeats() {
    let start = Instant::now();
    let mut health = health(id(1, 1));
    let feeds = [(); 3].map(|()| health.handle_open(start, NodeId(1)));
    health.poll(start, 0);
    let seqs = feeds.each_ref().map(|feed| feed.heartbeats.borrow().unwrap().seq);
    assert_eq!(seqs, [1; 3]);
    health.handle_closed(start, NodeId(1));
    assert_eq!(health.pairs[&NodeId(1)].connections, 2);
}

#[test]
fn removed_and_unneeded_gateways_are_forgotten() {
    let start = Instant::now();
    let mut health = health(id(1, 1));
    let has = |node: NodeId| node.0 <= 3;
    for node in 1..=4 {
        let _ = health.handle_open(start, NodeId(node));
    }
    let nodes = |health: &LinkMonitor| {
        health.pairs(start).iter().map(|(node, _)| node.0).collect::<Vec<_>>()
    };
    health.sweep(start, has);
    assert_eq!(nodes(&health), [1, 2, 3, 4], "a connection stands with it");
    health.handle_closed(start, NodeId(4));
    health.handle_closed(start, NodeId(3));
    health.sweep(start, has);
    assert_eq!(nodes(&health), [1, 2, 3]);
    health.handle_closed(start, NodeId(2));
    health.sweep(start + IDLE_PAIR_RETENTION, has);
    assert_eq!(nodes(&health), [1, 2, 3], "another connection is wanted");
    let _ = health.handle_open(start, NodeId(2));
    health.sweep(start + IDLE_PAIR_RETENTION, has);
    assert_eq!(nodes(&health), [1, 2]);
}

#[test]
fn the_number_of_monitored_pairs_is_bounded() {
    let start = Instant::now();
    let mut health = health(id(1, 1));
    for node in 1..=200 {
        let mut feed = health.handle_open(start, NodeId(node));
        health.handle_heartbeat(
            start,
            NodeId(node),
            &Heartbeat {
                seq: 1,
                unix_ms: 1,
                last_received_seq: 0,
                received: 0,
                received_ago_ms: 0,
                status: 0,
            },
        );
        assert!(feed.reports.borrow_and_update().reports.is_empty());
    }
    assert_eq!((health.pairs.len(), health.pairs(start).len()), (MAX_PAIRS, MAX_PAIRS));
}
