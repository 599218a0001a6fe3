//! Evaluates a run: whether the gateways converged, and which guarantees were violated.

use super::{ASKED, Injector};
use crate::admin::Admin;
use crate::fleet::Fleet;
use crate::summary::Summary;
use crate::view::{View, wait_equal};
use crate::watcher::Watcher;
use crate::writes::Verdict;
use causeway_test_mesh::{wait_for, wait_until};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// The timeout for convergence after the last fault.
const HEALED: Duration = Duration::from_secs(60);

impl Injector {
    /// Stops the load, waits for convergence, and returns the summary.
    #[track_caller]
    pub fn end(&mut self, took: Duration) -> Summary {
        for writes in &mut self.writes {
            writes.stop();
        }
        let answered = self.requests.done();
        wait_until(HEALED, "requests are answered at the end", || {
            self.requests.done() > answered + 10
        });
        let views = self.agreed();
        self.summary.took = took;
        self.summary.unavailable = std::iter::zip(&self.fleets, &self.writes)
            .map(|(fleet, writes)| (fleet.name().to_owned(), writes.gaps().longest_closed()))
            .collect();
        self.summary.writes = std::iter::zip(&self.writes, &views)
            .fold(Verdict::default(), |all, (writes, view)| all.and(writes.judge(&view.exports)));
        self.summary.ghosts = self.ghosts(&views);
        for watcher in self.watchers.iter().flatten() {
            self.summary.watched += watcher.watched();
        }
        let told = self.requests.end();
        if !told.failures.is_empty() {
            self.print_endings();
        }
        self.summary.requests = Some(told);
        self.summary.clone()
    }

    /// Prints the client sidecar's access log entries for failed connections, which give the
    /// reasons for failed requests.
    fn print_endings(&self) {
        let log = self.client.process.log();
        let ended = log
            .lines()
            .filter(|line| line.contains("access:") && !line.contains("reason=\"done\""));
        ended.for_each(|line| println!("           {}: {line}", self.client.process.name()));
    }

    /// Waits until the gateways and watchers of each cluster agree. Returns each cluster's view.
    #[track_caller]
    fn agreed(&mut self) -> [View; 2] {
        let exporter = self.fleets[1].name().to_owned();
        let importer = self.fleets[0].admins();
        wait_until(HEALED, "the service that is asked is offered at the end", || {
            importer
                .iter()
                .all(|admin| View::of(admin).is_ok_and(|view| view.healthy(ASKED, &exporter) == 1))
        });
        let names = self.fleets.each_ref().map(|fleet| fleet.name().to_owned());
        let all: [Vec<Admin>; 2] = self.fleets.each_ref().map(Fleet::admins);
        let (views, _) = wait_for(HEALED, "imports are what is exported", || {
            let views = all.each_ref().map(|admins| wait_equal(admins, HEALED));
            let agree = (0..2)
                .all(|at| differing_imports(&views[at], &views[1 - at], &names[1 - at]).is_empty());
            agree.then_some(views)
        });
        for (watchers, admins) in self.watchers.iter().zip(&all) {
            for watcher in watchers {
                wait_agrees(watcher, admins);
            }
        }
        views
    }

    /// The differences between the reported and the actual workloads and services.
    fn ghosts(&self, views: &[View; 2]) -> Vec<String> {
        let mut ghosts = Vec::new();
        // A client has its own identity, and a server has that of its service.
        for (view, suffix) in views.iter().zip(["/ns/default/sa/web", "/ns/shop/sa/payments"]) {
            let identities = view.identities();
            if identities.len() != 1 || !identities[0].ends_with(suffix) {
                ghosts.push(format!("one workload {suffix} runs, and there are {identities:?}"));
            }
        }
        for at in 0..2 {
            ghosts.extend(differing_imports(
                &views[at],
                &views[1 - at],
                self.fleets[1 - at].name(),
            ));
        }
        ghosts
    }
}

/// Waits until a watcher's state matches the gateways of its cluster.
#[track_caller]
fn wait_agrees(watcher: &Watcher, admins: &[Admin]) {
    let began = Instant::now();
    while let Some(what) = watcher.difference(&wait_equal(admins, HEALED)) {
        assert!(began.elapsed() < HEALED, "{what}");
        std::thread::sleep(Duration::from_millis(100));
    }
}

/// The differences between what `importer` imports from cluster `name` and what that cluster
/// exports to all links.
fn differing_imports(importer: &View, exporter: &View, name: &str) -> Vec<String> {
    let seen = importer.offered_by(name);
    let to_all = |to: &BTreeSet<String>| to.contains("*");
    let exported = exporter
        .exports
        .iter()
        .filter(|(_, to)| to_all(to))
        .map(|(service, _)| service.clone())
        .collect();
    let apart = seen.symmetric_difference(&exported);
    apart
        .map(|service| {
            format!(
                "{service} of {name}: exported {}, imported {}",
                exported.contains(service),
                seen.contains(service)
            )
        })
        .collect()
}
