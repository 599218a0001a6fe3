//! The `Service` kind: the definition of a local service. Tokens and attestors determine who may
//! serve it.

use super::export::target_clusters;
use crate::kind::{KindScope, KindStorage, ResourceKind};
use crate::plan::{PlanContext, PlanStep, ResourceDeletion};
use crate::string_values::AsString;
use crate::validation::FieldErrors;
use causeway_catalog::{
    Catalog, CommandRefusal, DeclarePorts, DefineService, Precondition, RemoveService,
};
use causeway_model::{PortSet, ServiceName, ServicePort};
use schemars::JsonSchema;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;

pub(super) struct ServiceKind;

/// Spec of a service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(super) struct ServiceSpec {
    /// The ports, each as PORT or PORT/PROTOCOL. The protocol is tcp (default), udp, http, grpc or
    /// opaque. HTTP is detected automatically on tcp ports, but not on opaque ones. An added port
    /// becomes callable once all but two endpoints serve it; a removed port stops being callable
    /// immediately. If omitted, the first workload that serves the service declares the ports.
    #[schemars(with = "BTreeSet<AsString<ServicePort>>", length(max = PortSet::MAX))]
    ports: PortsSpec,
    /// Whether calls from this cluster may go to other clusters that export a service of the same
    /// name. Without the setting defaults = "0.3", they always may.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[schemars(extend("default" = false))]
    failover: bool,
}

/// Ports in document form.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct PortsSpec(PortSet);

impl Serialize for PortsSpec {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.iter().map(AsString))
    }
}

impl<'de> Deserialize<'de> for PortsSpec {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let ports = Vec::<AsString<ServicePort>>::deserialize(deserializer)?;
        let ports: Vec<ServicePort> = ports.into_iter().map(|AsString(port)| port).collect();
        PortSet::try_from(ports).map(Self).map_err(D::Error::custom)
    }
}

impl ResourceKind for ServiceKind {
    const NAME: &str = "Service";
    const PLURAL: &str = "services";
    const SCOPE: KindScope = KindScope::Namespaced;
    const DESCRIPTION: &str = "A service of this cluster and its ports. Tokens determine \
        who may serve it (causeway token create --service).";
    const EXAMPLE: &str = "\
apiVersion: causeway/v1
kind: Service
metadata:
  name: orders.shop
spec:
  ports: [80/http, 9090/grpc]
";

    /// A document without ports leaves them to the workloads, also once those have declared some.
    fn baseline(stored: ServiceSpec, to: &ServiceSpec) -> ServiceSpec {
        if to.ports.0.is_empty() {
            ServiceSpec { ports: to.ports.clone(), ..stored }
        } else {
            stored
        }
    }

    fn status(catalog: &Catalog, name: &ServiceName) -> Map<String, Value> {
        let Some(service) = catalog.service(name) else { return Map::new() };
        let identities: Vec<String> = service.identities.iter().map(ToString::to_string).collect();
        let exported =
            catalog.export_of(name).map(|export| target_clusters(&export.to)).unwrap_or_default();
        Map::from_iter([
            ("identities".to_owned(), json!(identities)),
            ("exportedTo".to_owned(), json!(exported)),
        ])
    }

    fn steps(
        context: &PlanContext,
        name: &ServiceName,
        from: Option<&ServiceSpec>,
        to: &ServiceSpec,
        _: &mut FieldErrors,
    ) -> Vec<PlanStep> {
        let had = context.catalog.service(name).map(|service| service.ports.clone());
        let ports = match &had {
            Some(had) if to.ports.0.is_empty() => had.clone(),
            _ => to.ports.0.clone(),
        };
        let failover = to.failover;
        let first = had.as_ref().is_some_and(PortSet::is_empty)
            && from.is_some_and(|from| from.failover == failover);
        let was = Precondition::Service(had);
        let service = name.clone();
        // Gateways of earlier releases support declaring ports, but not changing them.
        vec![if first {
            PlanStep::change("spec.ports", was, DeclarePorts { service, ports })
        } else {
            PlanStep::change("spec.ports", was, DefineService { service, ports, failover })
        }]
    }
}

impl KindStorage for ServiceKind {
    type Name = ServiceName;
    type Spec = ServiceSpec;

    fn names(catalog: &Catalog, after: Option<&ServiceName>, limit: usize) -> Vec<ServiceName> {
        catalog.services_after(after).take(limit).map(|service| service.name.clone()).collect()
    }

    fn read(catalog: &Catalog, name: &ServiceName) -> Option<ServiceSpec> {
        catalog.service(name).map(|service| ServiceSpec {
            ports: PortsSpec(service.ports.clone()),
            failover: service.failover,
        })
    }

    fn deletion(name: ServiceName) -> ResourceDeletion {
        RemoveService { name }.into()
    }

    fn not_found(service: ServiceName) -> CommandRefusal {
        CommandRefusal::ServiceUnknown { service }
    }
}
