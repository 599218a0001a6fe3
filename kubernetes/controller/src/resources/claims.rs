//! Decides which object defines which document, and which objects are rejected. Pure.
//!
//! Each object is judged on its own. One that is invalid or exceeds a quota uses nothing that
//! another namespace needs, and never reaches the registry.

use super::ownership::{self, DocumentOrigins};
use super::tracked_object::{KubeObjectId, ObjectValidity, TrackedObject};
use super::translate::{DocumentId, ObjectRejection, document_id};
use crate::kinds::SOURCES;
use crate::object_key::ObjectKey;
use crate::quota::{QuotaDemand, QuotaRules, SharedLimit, namespace_of};
use causeway_model::ServiceName;
use std::collections::BTreeMap;

/// The registry's limits.
const DOCUMENT_LIMITS: [(&str, SharedLimit<'_>); 4] = [
    ("Service", SharedLimit { total: 100_000, unit: "services" }),
    ("AccessPolicy", SharedLimit { total: 10_000, unit: "access policies" }),
    ("EgressPolicy", SharedLimit { total: 4_096, unit: "egress policies" }),
    ("Route", SharedLimit { total: 10_000, unit: "routes" }),
];
/// How many of the policies of one service, and of the egress policies of one namespace, may be
/// the namespace's own. The other eight are for the platform, and to close rejected ones.
const OWN_ACCESS_POLICIES: usize = causeway_model::AccessPolicy::MAX_PER_SERVICE - 8;
const OWN_EGRESS_POLICIES: usize = causeway_model::EgressPolicy::MAX_PER_NAMESPACE - 8;

pub(super) type TrackedObjects = BTreeMap<KubeObjectId, TrackedObject>;

/// The decision about all objects.
#[derive(Debug, Default)]
pub(super) struct DocumentClaims {
    /// The documents that may exist. An object that became invalid keeps its last accepted version.
    pub(super) owners: BTreeMap<DocumentId, KubeObjectId>,
    pub(super) rejections: BTreeMap<KubeObjectId, ObjectRejection>,
}

impl DocumentClaims {
    /// `recorded` has the documents that objects have defined before.
    pub(super) fn new(
        objects: &TrackedObjects,
        recorded: &DocumentOrigins,
        rules: &QuotaRules,
    ) -> Self {
        let mut claims = Self::default();
        for (id, stored) in objects {
            claims.add(id, stored, recorded, rules);
        }
        let mut order: Vec<DocumentId> = claims.owners.keys().cloned().collect();
        // what is in effect stays
        order.sort_by_cached_key(|document| {
            let object = claims.owners.get(document).and_then(|id| objects.get(id));
            let created = object.and_then(|one| one.object.metadata.creation_timestamp.as_ref());
            (!recorded.contains_key(document), created.map(|time| time.0))
        });
        if rules.keeps_room() {
            let excess = claims.excess_policies(&order, objects, rules);
            claims.reject(excess, &mut order);
        }
        for (kind, limit) in DOCUMENT_LIMITS {
            let of_kind = order.iter().filter(|document| document.kind == kind);
            let excess = rules.excess(limit, of_kind.map(|one| demand(one, 1)).collect());
            claims.reject(owned(excess), &mut order);
        }
        let deleted = recorded.iter().filter(|(id, _)| !claims.owners.contains_key(id));
        let deleted = deleted.map(|(id, origin)| (id, origin.as_str()));
        let current =
            order.iter().filter_map(|id| Some((id, SOURCES[claims.owners.get(id)?.0].plural)));
        let mut lines: Vec<_> = current.chain(deleted).collect();
        lines.sort_by_key(|(id, _)| !recorded.contains_key(id));
        let line = |(id, origin)| demand(id, ownership::line(id, origin).len());
        let excess = rules.excess(ownership::SIZE_LIMIT, lines.into_iter().map(line).collect());
        claims.reject(owned(excess), &mut order);
        claims
    }

    fn add(
        &mut self,
        id: &KubeObjectId,
        stored: &TrackedObject,
        recorded: &DocumentOrigins,
        rules: &QuotaRules,
    ) {
        let source = &SOURCES[id.0];
        let document = document_id(source, &stored.object);
        let validity = stored.validity(source, rules);
        // earlier releases recorded invalid names too
        let has_name = id.1.namespace.is_empty() || document.name.parse::<ServiceName>().is_ok();
        let is_claimed = match validity {
            ObjectValidity::Unused => return,
            ObjectValidity::Valid => true,
            ObjectValidity::Invalid(_) | ObjectValidity::Unresolved => {
                has_name && recorded.contains_key(&document)
            }
        };
        let rejection = match (validity, self.owners.get(&document)) {
            (ObjectValidity::Unresolved, _) => None,
            (_, Some(first)) => Some(conflict(&document, first)),
            (ObjectValidity::Invalid(rejection), None) => Some(rejection.clone()),
            (_, None) => None,
        };
        self.rejections.extend(rejection.map(|rejection| (id.clone(), rejection)));
        if is_claimed {
            self.owners.entry(document).or_insert_with(|| id.clone());
        }
    }

    /// The policies that would take the platform's room for a service or namespace.
    fn excess_policies(
        &self,
        order: &[DocumentId],
        objects: &TrackedObjects,
        rules: &QuotaRules,
    ) -> Vec<(DocumentId, String)> {
        let mut namespaces: BTreeMap<&str, PolicyCounts<'_>> = BTreeMap::new();
        let mut excess = Vec::new();
        for document in order {
            let namespace = namespace_of(&document.name);
            if rules.is_platform(namespace) {
                continue;
            }
            let stored = self.owners.get(document).and_then(|id| objects.get(id));
            let Some(stored) = stored else { continue };
            let counts = namespaces.entry(namespace).or_default();
            let target = stored.object.data["spec"]["service"].as_str().unwrap_or_default();
            let (most, what) = match document.kind.as_str() {
                "AccessPolicy" if !counts.add_access(target) => {
                    (OWN_ACCESS_POLICIES, "access policies for one service, including those for *")
                }
                "EgressPolicy" if !counts.add_egress() => (OWN_EGRESS_POLICIES, "egress policies"),
                _ => continue,
            };
            let message = format!("a namespace can have {most} {what}: merge some of them");
            excess.push((document.clone(), message));
        }
        excess
    }

    fn reject(&mut self, excess: Vec<(DocumentId, String)>, order: &mut Vec<DocumentId>) {
        if excess.is_empty() {
            return;
        }
        for (document, message) in excess {
            let Some(object) = self.owners.remove(&document) else { continue };
            self.rejections.insert(object, ObjectRejection::new("quota-exceeded", message));
        }
        order.retain(|document| self.owners.contains_key(document));
    }
}

/// The accepted policies of one namespace.
#[derive(Default)]
struct PolicyCounts<'a> {
    by_service: BTreeMap<&'a str, usize>,
    /// The highest of these.
    most: usize,
    for_all: usize,
    egress: usize,
}

impl<'a> PolicyCounts<'a> {
    /// Returns whether a policy with `target` as its `service` fits.
    fn add_access(&mut self, target: &'a str) -> bool {
        let service = target.split_once('.').map_or(target, |(service, _)| service);
        if service == "*" {
            let fits = self.most + self.for_all < OWN_ACCESS_POLICIES;
            self.for_all += usize::from(fits);
            return fits;
        }
        let count = self.by_service.entry(service).or_default();
        let fits = *count + self.for_all < OWN_ACCESS_POLICIES;
        *count += usize::from(fits);
        self.most = self.most.max(*count);
        fits
    }

    fn add_egress(&mut self) -> bool {
        self.egress += 1;
        self.egress <= OWN_EGRESS_POLICIES
    }
}

fn demand(document: &DocumentId, cost: usize) -> QuotaDemand<'_, &DocumentId> {
    QuotaDemand { key: document, namespace: namespace_of(&document.name), cost }
}

fn owned(excess: Vec<(&DocumentId, String)>) -> Vec<(DocumentId, String)> {
    excess.into_iter().map(|(document, message)| (document.clone(), message)).collect()
}

/// Rejects an object because `first` already claims the same document.
fn conflict(document: &DocumentId, first: &KubeObjectId) -> ObjectRejection {
    let kind = SOURCES[first.0].kind;
    let ObjectKey { namespace, name } = &first.1;
    let message = format!(
        "{kind} {namespace}/{name} already defines {} {}: delete one of them",
        document.kind, document.name
    );
    ObjectRejection::new("conflict", message)
}
