//! A whole fleet joins with one invitation, and loses members with and without a partition.

use super::{OperatedCluster, ServingCluster, column};
use crate::traffic::{echo, ended};
use causeway_test_mesh::{Hosts, Mesh, SOON, is_measured, skip, wait_until, within};
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

/// Time limit for a removed member to lose access.
const REMOVED: Duration = Duration::from_secs(5);

/// The last two clusters are in the network namespace `remote`, and the others in `main`.
struct SplitFleet {
    clusters: Vec<ServingCluster>,
    hosts: Hosts,
}

fn host(index: usize, size: usize) -> &'static str {
    if index + 2 < size { "main" } else { "remote" }
}

impl SplitFleet {
    fn start(mesh: &Mesh, size: usize) -> Result<Self, String> {
        let hosts = Hosts::new(&["main", "remote"])?;
        hosts.ip("main", "link add cable up type veth peer name cable netns @remote")?;
        hosts.ip("remote", "link set cable up")?;
        let names: Vec<_> = (0..size).map(|index| format!("c{index:02}")).collect();
        let mut clusters = Vec::new();
        for (index, name) in names.iter().enumerate() {
            let ip = Ipv4Addr::new(10, 232, 0, u8::try_from(index + 1).unwrap());
            hosts.ip(host(index, size), &format!("addr add {ip}/24 dev cable"))?;
            hosts.enter(host(index, size));
            let cluster = mesh.cluster(name).at(&[ip]).start();
            let serving =
                ServingCluster::new(OperatedCluster { cluster, mesh: mesh.clone() }, &names);
            serving.export();
            clusters.push(serving);
        }
        Ok(Self { clusters, hosts })
    }

    /// Enters the namespace of a cluster.
    fn at(&self, index: usize) -> &ServingCluster {
        self.hosts.enter(host(index, self.clusters.len()));
        &self.clusters[index]
    }

    fn join_and_call(&self) {
        let size = self.clusters.len();
        let began = Instant::now();
        self.at(0).ok("federation create --existing-exports share");
        let token = self.at(0).ok(&format!("federation invite --uses {}", size - 1));
        for index in 1..size {
            self.at(index).join(&token, "--existing-exports share").ok();
        }
        println!("{size} clusters joined in {:.1?}", began.elapsed());
        let services: Vec<_> =
            self.clusters.iter().map(|cluster| format!("app.{}", cluster.name())).collect();
        for index in 0..size {
            let from = self.at(index);
            self.clusters.iter().for_each(|to| from.wait_call(to));
            assert_eq!(column(&from.json("services")["services"], "name"), services);
            from.wait_output("status", &format!("{0} of {0} other members connected", size - 1));
        }
        println!("{} calls between clusters after {:.1?}", size * (size - 1), began.elapsed());
    }

    /// Reads metrics, because a command for each cluster would take longer than a removal.
    fn has_link(&self, at: usize, other: &ServingCluster) -> bool {
        let series = format!("causeway_link_up{{cluster=\"{}\"}}", other.name());
        self.at(at).cluster.gateways[0].scrape().text().contains(&series)
    }

    fn wait_unlinked(&self, at: usize, removed: &ServingCluster) {
        let what = format!("cluster {at} has no link with {}", removed.name());
        wait_until(SOON, &what, || !self.has_link(at, removed));
    }

    fn remove_while_connected(&self, index: usize) {
        let removed = &self.clusters[index];
        let others = (0..self.clusters.len()).filter(|other| *other != index);
        let both_ways = |other: usize| {
            [self.at(index).connect(&self.clusters[other]), self.at(other).connect(removed)]
        };
        let streams: Vec<_> = others.clone().flat_map(both_ways).collect();
        let unrelated = self.at(0).connect(self.clusters.last().unwrap());
        assert!(others.clone().all(|other| self.has_link(other, removed)));

        let began = Instant::now();
        self.at(0).ok(&format!("federation remove {}", removed.name()));
        for stream in &streams {
            ended(stream);
        }
        // The removed cluster also closes its streams by itself, so they alone prove nothing. On a
        // busy machine, asking one cluster after another would take longer than the removal.
        std::thread::scope(|scope| {
            for other in others.clone() {
                scope.spawn(move || self.wait_unlinked(other, removed));
            }
        });
        let took = began.elapsed();
        println!("a removed member lost all links and {} streams in {took:.2?}", streams.len());
        assert!(took < within(REMOVED));
        for other in others {
            assert!(!self.at(index).calls(&self.clusters[other]), "it still calls {other}");
        }
        echo(&unrelated).unwrap();
        self.at(index).wait_output("diagnose", "c00 removed");
    }

    fn remove_while_partitioned(&self) {
        let last = self.clusters.len() - 1;
        let cut_off = &self.clusters[last - 1];
        let removed = &self.clusters[last];
        let stream = self.at(last).connect(cut_off);
        self.hosts.ip("remote", "link set cable down").unwrap();
        self.at(0).mesh.wait_member("c00", cut_off.name(), "down");
        self.at(0).ok(&format!("federation remove {}", removed.name()));
        (0..last - 1).for_each(|index| self.wait_unlinked(index, removed));
        echo(&stream).expect("the removal cannot have crossed the partition");

        self.hosts.ip("remote", "link set cable up").unwrap();
        let repaired = Instant::now();
        self.at(0).mesh.wait_member("c00", cut_off.name(), "up");
        let reconnected = repaired.elapsed();
        self.wait_unlinked(last - 1, removed);
        ended(&stream);
        let took = repaired.elapsed();
        println!("after a partition: reconnected in {reconnected:.2?}, access ended in {took:.2?}");
        assert!(took < reconnected + within(REMOVED));
        for other in [cut_off, &self.clusters[0]] {
            assert!(!self.at(last).calls(other), "it still calls {}", other.name());
        }
        self.at(0).wait_call(cut_off);
    }
}

#[test]
fn every_cluster_calls_every_other_until_it_is_removed() {
    let mesh = Mesh::new("fleet");
    let fleet = match SplitFleet::start(&mesh, if is_measured() { 40 } else { 4 }) {
        Ok(fleet) => fleet,
        Err(why) => return skip("federation::fleet", &why),
    };
    fleet.join_and_call();
    fleet.remove_while_connected(1);
    fleet.remove_while_partitioned();
}
