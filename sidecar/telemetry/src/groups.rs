//! Calls by path and by route rule: their usual response times, and the counts for the next report.

use crate::pairs::IDLE_PAIR_EXPIRY;
use crate::path_pattern;
use crate::record::TrafficRecord;
use crate::response_times::ResponseTimes;
use causeway_model::{Protocol, ReasonCode, ServiceName};
use causeway_wire::telemetry::details::{GroupRow, GroupedBy, MAX_GROUP_ROWS, OTHER_GROUP};
use causeway_wire::telemetry::{FailureReason, ObservedBy, TrafficCounts};
use rustc_hash::FxHashMap;
use std::fmt::Write;
use std::mem;
use std::time::Instant;

/// Maximum number of named groups of one service and kind.
pub(crate) const MAX_GROUPS_PER_SERVICE: usize = 64;
/// The same over all services. The rest of [`MAX_GROUP_ROWS`] is left for [`OTHER_GROUP`].
const MAX_NAMED_GROUPS: usize = MAX_GROUP_ROWS * 3 / 4;
/// Once a directory has this many patterns, further ones in it share `DIRECTORY/*`.
pub(crate) const MAX_PER_DIRECTORY: usize = 24;
const GRPC_UNIMPLEMENTED: u8 = 12;
/// The kinds of groups that each service has.
const KINDS: [(ObservedBy, GroupedBy); 3] = [
    (ObservedBy::Client, GroupedBy::Path),
    (ObservedBy::Server, GroupedBy::Path),
    (ObservedBy::Client, GroupedBy::Route),
];

type GroupsByName = FxHashMap<String, CallGroup>;

/// Similar calls to one service.
#[derive(Debug, Default)]
pub(crate) struct CallGroup {
    pub(crate) times: ResponseTimes,
    counts: TrafficCounts,
    /// The first report since its last use.
    idle_since: Option<Instant>,
}

impl CallGroup {
    /// Counts a request for the next report.
    pub(crate) fn count(&mut self, record: &TrafficRecord<'_>, failure: Option<FailureReason>) {
        self.counts.requests += 1;
        self.counts.shed_requests += u64::from(record.is_shed());
        self.counts.retries += record.retries();
        self.counts.latency.record(record.service_time());
        if let Some(failure) = failure {
            self.counts.failed_requests += 1;
            self.counts.add_failure(&failure.to_string(), 1, "");
        }
    }
}

/// The groups of all services.
#[derive(Debug, Default)]
pub(crate) struct GroupTable {
    services: FxHashMap<ServiceName, [GroupsByName; KINDS.len()]>,
    len: usize,
    /// The name that is being looked up, which saves an allocation per request.
    name: String,
}

impl GroupTable {
    /// The group of a request's path, or of a connection's port.
    pub(crate) fn of_call(&mut self, record: &TrafficRecord<'_>) -> Option<&mut CallGroup> {
        // scanners must not use up the names
        let is_unknown =
            record.status == Some(404) || record.grpc_status == Some(GRPC_UNIMPLEMENTED);
        self.find_call(record, !is_unknown && record.reason != ReasonCode::Denied)
    }

    /// The response times of earlier requests for the same path.
    pub(crate) fn usual_times(&mut self, record: &TrafficRecord<'_>) -> ResponseTimes {
        let times = self.find_call(record, false).map(|group| group.times);
        match times {
            Some(times) if self.name != OTHER_GROUP => times,
            _ => ResponseTimes::default(),
        }
    }

    fn find_call(&mut self, record: &TrafficRecord<'_>, may_add: bool) -> Option<&mut CallGroup> {
        let parties = &record.parties;
        self.name.clear();
        match record.method.zip(record.path) {
            Some((_, path)) if parties.protocol == Protocol::Grpc => {
                self.name.push_str(path_pattern::bounded(path));
            }
            Some((method, path)) => path_pattern::write_http(&mut self.name, method, path),
            None => write!(self.name, "{} {}", record.port, record.has_sent_first).ok()?,
        }
        self.get(parties.known_service()?, (parties.side, GroupedBy::Path), may_add)
    }

    /// The group of the route rule that matched.
    pub(crate) fn of_route(&mut self, record: &TrafficRecord<'_>) -> Option<&mut CallGroup> {
        let (service, rule) = record.route?;
        rule.clone_into(&mut self.name);
        self.get(service, (record.parties.side, GroupedBy::Route), true)
    }

    fn get(
        &mut self,
        service: &ServiceName,
        kind: (ObservedBy, GroupedBy),
        may_add: bool,
    ) -> Option<&mut CallGroup> {
        let Self { services, len, name } = self;
        if *len < MAX_GROUP_ROWS && !services.contains_key(service) {
            services.insert(service.clone(), Default::default());
        }
        let groups = &mut services.get_mut(service)?[KINDS.iter().position(|of| *of == kind)?];
        if !groups.contains_key(name) {
            widen_if_crowded(name, groups);
            let has_room = groups.len() < MAX_GROUPS_PER_SERVICE && *len < MAX_NAMED_GROUPS;
            if !(may_add && has_room || groups.contains_key(name)) {
                OTHER_GROUP.clone_into(name);
            }
            if *len < MAX_GROUP_ROWS && !groups.contains_key(name) {
                groups.insert(name.clone(), CallGroup::default());
                *len += 1;
            }
        }
        let group = groups.get_mut(name)?;
        group.idle_since = None;
        Some(group)
    }

    /// Returns and resets the counts. Idle groups are removed where room is getting short.
    pub(crate) fn take(&mut self, now: Instant) -> Vec<GroupRow> {
        let mut rows = Vec::new();
        let is_crowded = self.len > MAX_NAMED_GROUPS / 2;
        self.services.retain(|service, kinds| {
            for ((side, by), groups) in KINDS.into_iter().zip(&mut *kinds) {
                let is_crowded = is_crowded || groups.len() >= MAX_PER_DIRECTORY;
                groups.retain(|name, group| {
                    group.times.review(now);
                    if group.counts.requests > 0 {
                        let service = service.clone();
                        let counts = mem::take(&mut group.counts);
                        rows.push(GroupRow { side, service, by, name: name.clone(), counts });
                    }
                    !is_crowded || now < *group.idle_since.get_or_insert(now) + IDLE_PAIR_EXPIRY
                });
            }
            kinds.iter().any(|groups| !groups.is_empty())
        });
        self.len = self.services.values().flatten().map(GroupsByName::len).sum();
        rows
    }
}

/// Replaces the last segment of an HTTP pattern with `*` if its directory has many others.
fn widen_if_crowded(name: &mut String, groups: &GroupsByName) {
    fn directory(pattern: &str) -> Option<&str> {
        Some(pattern.rsplit_once('/')?.0).filter(|directory| directory.contains(' '))
    }
    let Some(own) = directory(name) else { return };
    if groups.keys().filter(|other| directory(other) == Some(own)).count() >= MAX_PER_DIRECTORY {
        name.replace_range(own.len().., "/*");
    }
}
