//! Puts a number into each kind of configuration, and reads it back from a sidecar. 0 stands for a
//! deleted or empty value.

use crate::client::{ControlClient, PlacementStatus};
use causeway_identity::ClusterCa;
use causeway_model::{
    Defaults, Epoch, Locality, PolicyName, Revision, Revocation, RevokedSubject, ServiceName,
};
use causeway_wire::addresses::{AddressAnswer, AddressIs, AddressQuery, Placement};
use causeway_wire::control::*;
use causeway_wire::view::{BundleView, CidSecret, ProbeSecret, RouteView, ServiceRoutes};
use std::fmt::Display;
use std::sync::LazyLock;
use std::time::SystemTime;

/// All incarnations have the same CA, so nothing but the store tells them apart.
pub(super) static CA: LazyLock<ClusterCa> =
    LazyLock::new(|| ClusterCa::create(&"iad.mesh".parse().unwrap(), SystemTime::now()).unwrap());

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Defaults,
    Trust,
    Keys,
    Egress,
    Access,
    BackendAccess,
    Routes,
    Exports,
    Assignment,
    Placement,
    Ingress,
    Address,
}

impl Kind {
    pub(super) const REGISTRY: [Self; 8] = [
        Self::Defaults,
        Self::Trust,
        Self::Keys,
        Self::Egress,
        Self::Access,
        Self::BackendAccess,
        Self::Routes,
        Self::Exports,
    ];
    pub(super) const PLATFORM: [Self; 4] =
        [Self::Assignment, Self::Placement, Self::Ingress, Self::Address];

    pub(super) fn all() -> impl Iterator<Item = Self> {
        Self::REGISTRY.into_iter().chain(Self::PLATFORM)
    }

    pub(super) fn is_platform(self) -> bool {
        Self::PLATFORM.contains(&self)
    }

    /// The messages that deliver `value`.
    pub(super) fn messages(self, at: u64, value: u16) -> Vec<ToSidecar> {
        let revision = Revision(at);
        let present = (value > 0).then_some(value).into_iter();
        let message = match self {
            Self::Defaults => {
                let defaults = if value > 0 { Defaults::V0_3 } else { Defaults::V0_2 };
                ClusterDefaults { revision, defaults }.into()
            }
            Self::Trust => {
                let domains = vec![CA.trust_domain().clone()];
                return vec![bundle(value).into(), Bundles { revision, domains }.into()];
            }
            Self::Keys => keys(at, value).into(),
            Self::Egress => {
                let policy = |value| (policy_name(value), serde_json::from_str("{}").unwrap());
                EgressPolicies { revision, policies: present.map(policy).collect() }.into()
            }
            Self::Access => {
                let known = AccessKnown { revision, services: vec![service()] };
                return vec![access(value).into(), known.into()];
            }
            Self::BackendAccess => BackendAccess { revision, access: access(value) }.into(),
            Self::Routes => {
                ServiceRoutes { service: service(), revision, routes: present.map(route).collect() }
                    .into()
            }
            Self::Exports => {
                let domains = present.map(|value| format!("v{value}.mesh").parse().unwrap());
                ExportedTo { revision, services: vec![(service(), domains.collect())] }.into()
            }
            Self::Assignment => {
                let listener = |listen| AssignedListener { listen, service: service(), port: 80 };
                let listeners = present.map(listener).collect();
                Assigned { revision: at, services: Vec::new(), listeners }.into()
            }
            Self::Placement => placement(at, value).into(),
            Self::Ingress => {
                let entry = (value > 0).then(|| format!("v{value}").into());
                IngressUpdate { revision: Some(at), changes: [("key".into(), entry)].into() }.into()
            }
            Self::Address => {
                let answer = match value {
                    0 => AddressAnswer::Outside,
                    port => AddressAnswer::Service { name: service(), port },
                };
                AddressIs { query: 1, revision: at, answer }.into()
            }
        };
        vec![message]
    }

    /// The value that the sidecar uses; `None` if it is unknown.
    pub(super) fn observe(self, client: &ControlClient) -> Option<u16> {
        let config = &client.shared.config;
        Some(match self {
            Self::Defaults => u16::from(*client.defaults().borrow() == Defaults::V0_3),
            Self::Trust => {
                let bundle = client.bundles().get(CA.trust_domain())?;
                number(bundle.revoked.first().map(|revoked| revoked.issued_before))
            }
            Self::Keys => {
                let key = config.read(|store| store.keys.value().clone())?.cid_keys[0].key;
                u128::from_le_bytes(key).try_into().unwrap()
            }
            Self::Egress => policy_number(&config.published.egress.borrow().as_ref()?.policies),
            Self::Access => policy_number(&client.access().borrow().get(&service())?.policies),
            Self::BackendAccess => {
                policy_number(&client.backend_policies().borrow().get(&service())?.1.policies)
            }
            Self::Routes => {
                number(client.routes().borrow().get(&service()).map(|routes| &routes[0].name))
            }
            Self::Exports => number(client.exported().borrow().get(&service())?.first()),
            Self::Assignment => {
                let assigned = client.assigned().borrow().clone()?;
                assigned.listeners.first().map_or(0, |listener| listener.listen)
            }
            Self::Placement => match client.addresses().placement().borrow().clone() {
                PlacementStatus::Known(known) => number(known.locality.map(|place| place.zone)),
                _ => return None,
            },
            Self::Ingress => number(client.ingress().borrow().as_ref()?.get("key")),
            Self::Address => match *client.addresses().watch(query())?.borrow().clone()? {
                AddressAnswer::Service { port, .. } => port,
                _ => 0,
            },
        })
    }
}

pub(super) fn service() -> ServiceName {
    "pay.shop".parse().unwrap()
}

pub(super) fn query() -> AddressQuery {
    AddressQuery::Destination(([10, 96, 0, 1], 80).into())
}

pub(super) fn keys(epoch: u64, value: u16) -> Keys {
    let cid = CidSecret { epoch: Epoch(epoch), key: u128::from(value).to_le_bytes() };
    Keys { cid_keys: vec![cid], probe_key: ProbeSecret { epoch: Epoch(1), key: [1; 32] } }
}

fn bundle(value: u16) -> Bundle {
    let revocation =
        Revocation { subject: RevokedSubject::Key([7; 32]), issued_before: value.into() };
    let bundle = BundleView {
        trust_domain: CA.trust_domain().clone(),
        roots: vec![CA.root_der().to_vec()],
        revoked: (value > 0).then_some(revocation).into_iter().collect(),
    };
    Bundle { bundle }
}

pub(super) fn access(value: u16) -> ServiceAccess {
    let text = r#"{"service":"pay.shop","rules":[{"action":"allow","to":[{"ports":[80]}]}]}"#;
    let policy = (value > 0).then(|| (policy_name(value), serde_json::from_str(text).unwrap()));
    let policies = policy.into_iter().collect();
    ServiceAccess { service: service(), policies, clusters: Vec::new(), selections: Vec::new() }
}

pub(super) fn route(value: u16) -> RouteView {
    let spec = r#"{"parentRefs":[{"name":"pay.shop"}],"rules":[{}]}"#.to_owned();
    RouteView { name: format!("v{value}.shop").parse().unwrap(), created: Revision(1), spec }
}

pub(super) fn placement(revision: u64, value: u16) -> Placement {
    Placement {
        revision,
        locality: (value > 0).then(|| Locality { region: "r".into(), zone: format!("v{value}") }),
        network_policies: None,
        remote_callers: Default::default(),
        restricts_egress: false,
        member_of: Vec::new(),
    }
}

fn policy_name(value: u16) -> PolicyName {
    format!("v{value}.shop").parse().unwrap()
}

fn policy_number<T>(policies: &[(PolicyName, T)]) -> u16 {
    number(policies.first().map(|(name, _)| name))
}

/// The digits in `text`, or 0 without a text.
fn number(text: Option<impl Display>) -> u16 {
    let Some(text) = text else { return 0 };
    text.to_string().trim_matches(|letter: char| !letter.is_ascii_digit()).parse().unwrap()
}
