//! The closed ports of the instances that clients dial directly: those of headless services.

use super::runs_in;
use crate::state::assignments::AssignmentTable;
use causeway_inventory::{Inventory, NamedInstance};
use causeway_model::{Health, Label, ServiceName, Transport, WorkloadId, interleave};
use causeway_presence::WorkloadRow;
use causeway_wire::addresses::MAX_CLOSED_SOCKETS;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

#[derive(Default)]
pub(in crate::state) struct ClosedSocketTable {
    attached: BTreeMap<WorkloadId, HeadlessPodPorts>,
    /// Sidecars that have left an instance which still has its addresses.
    departed: BTreeMap<WorkloadId, HeadlessPodPorts>,
    /// The instances whose sidecar the platform reports as stopped. This gateway may never have
    /// seen that sidecar.
    stopped: Vec<HeadlessPodPorts>,
    /// Sessions keep the version that they have sent.
    pub(in crate::state) all: Arc<BTreeSet<SocketAddr>>,
}

/// The TCP sockets that one sidecar serves for headless services.
#[derive(PartialEq)]
struct HeadlessPodPorts {
    instance: Arc<str>,
    namespace: Label,
    served: Vec<SocketAddr>,
    closed: Vec<SocketAddr>,
    is_draining: bool,
}

impl ClosedSocketTable {
    /// Takes the current rows of some workloads. Returns whether the result has changed.
    pub(super) fn update<'a>(
        &mut self,
        inventory: &Inventory,
        assignments: &AssignmentTable,
        rows: impl Iterator<Item = (WorkloadId, Option<&'a WorkloadRow>)>,
        has_sidecar: impl Fn(IpAddr) -> bool,
    ) -> bool {
        let mut has_changed = false;
        for (workload, row) in rows {
            has_changed |= match row {
                Some(row) if row.attached => {
                    self.set(workload, HeadlessPodPorts::of(inventory, row))
                }
                _ => self.depart(workload),
            };
        }
        self.departed.retain(|_, former| {
            let is_vacant = former.is_vacant(inventory, &has_sidecar);
            has_changed |= !is_vacant && !former.closed.is_empty();
            is_vacant
        });
        let stopped: Vec<_> = inventory
            .stopped_instances()
            .filter_map(|instance| HeadlessPodPorts::stopped(inventory, assignments, instance))
            .filter(|ports| ports.is_vacant(inventory, &has_sidecar))
            .collect();
        has_changed |= std::mem::replace(&mut self.stopped, stopped) != self.stopped;
        has_changed && self.collect()
    }

    /// Closes all sockets of a dead sidecar. Returns whether the result has changed.
    pub(super) fn handle_death(&mut self, workload: WorkloadId) -> bool {
        let Some(former) = self.departed.get_mut(&workload) else { return false };
        former.closed.clone_from(&former.served);
        self.collect()
    }

    /// Returns whether the closed sockets of `workload` have changed.
    fn set(&mut self, workload: WorkloadId, now: Option<HeadlessPodPorts>) -> bool {
        let before = self.attached.remove(&workload).map(|one| one.closed).unwrap_or_default();
        let Some(now) = now else { return !before.is_empty() };
        let has_changed = before != now.closed;
        self.attached.insert(workload, now);
        has_changed
    }

    /// The same for a sidecar that no gateway is connected to.
    fn depart(&mut self, workload: WorkloadId) -> bool {
        let Some(mut former) = self.attached.remove(&workload) else { return false };
        // It may only have lost its gateways, and then nobody would report an opening.
        let has_opened = !former.is_draining && !std::mem::take(&mut former.closed).is_empty();
        self.departed.insert(workload, former);
        has_opened
    }

    fn collect(&mut self) -> bool {
        let sidecars = self.attached.values().chain(self.departed.values()).chain(&self.stopped);
        let all =
            sidecars.flat_map(|one| one.closed.iter().map(|socket| (&one.namespace, *socket)));
        let closed = interleave(all.collect(), |(namespace, _)| namespace.as_str());
        let closed =
            closed.into_iter().take(MAX_CLOSED_SOCKETS).map(|(_, socket)| socket).collect();
        let before = std::mem::replace(&mut self.all, Arc::new(closed));
        before != self.all
    }
}

impl HeadlessPodPorts {
    /// Only addresses that the platform confirms count, so a workload cannot close another's ports.
    fn of(inventory: &Inventory, row: &WorkloadRow) -> Option<Self> {
        // only rows with defaults 0.3 have it
        row.instance?;
        let own_at = |ip| inventory.instances_at(ip).find(|instance| runs_in(row, instance));
        let instance = row.addresses().find_map(own_at)?;
        let mut served = Vec::new();
        let mut closed = Vec::new();
        for service in &row.services {
            // a headless service has the ports of its instances
            if !is_headless(inventory, &service.name) {
                continue;
            }
            let keys = service.ports.iter().map(|port| port.key());
            let tcp = keys.filter(|key| key.transport == Transport::Tcp);
            let ports: Vec<u16> = tcp.map(|key| key.port).collect();
            let closed_ports = row.closed_ports_of(&service.name);
            for ip in row.addresses().filter(|ip| own_at(*ip).is_some()) {
                served.extend(ports.iter().map(|port| SocketAddr::new(ip, *port)));
                closed.extend(closed_ports.iter().map(|port| SocketAddr::new(ip, *port)));
            }
        }
        let is_draining = row.services.iter().all(|one| one.health == Health::Draining);
        Some(Self { closed, is_draining, ..Self::open(instance, served)? })
    }

    /// The sockets that the platform has assigned to `instance`, all closed.
    fn stopped(
        inventory: &Inventory,
        assignments: &AssignmentTable,
        instance: &NamedInstance,
    ) -> Option<Self> {
        let services = assignments.last_services(&instance.name).iter();
        let headless = services.filter(|service| is_headless(inventory, &service.name));
        let keys = headless.flat_map(|service| &service.ports).map(|one| one.port.key());
        let mut closed = Vec::new();
        for key in keys.filter(|key| key.transport == Transport::Tcp) {
            let ips = instance.platform.addresses.iter();
            closed.extend(ips.map(|ip| SocketAddr::new(*ip, key.port)));
        }
        Some(Self { closed: closed.clone(), ..Self::open(instance, closed)? })
    }

    /// `None` without sockets.
    fn open(instance: &NamedInstance, served: Vec<SocketAddr>) -> Option<Self> {
        (!served.is_empty()).then(|| Self {
            instance: Arc::clone(&instance.name),
            namespace: instance.platform.namespace.clone(),
            served,
            closed: Vec::new(),
            is_draining: false,
        })
    }

    /// Whether its addresses have neither a sidecar nor another instance.
    fn is_vacant(&self, inventory: &Inventory, has_sidecar: impl Fn(IpAddr) -> bool) -> bool {
        self.served.iter().map(SocketAddr::ip).all(|ip| {
            let owners = inventory.instances_at(ip).map(|instance| &instance.name);
            owners.eq([&self.instance]) && !has_sidecar(ip)
        })
    }
}

fn is_headless(inventory: &Inventory, service: &ServiceName) -> bool {
    inventory.service(service).is_some_and(|one| one.addresses.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_inventory::MeshOffers;
    use causeway_model::{InstanceDigest, Locality, PortSet};
    use causeway_presence::WorkloadService;
    use serde_json::{Value, json};

    const SIDECAR: WorkloadId = WorkloadId(1);

    fn apply(inventory: &mut Inventory, update: Value) {
        inventory.apply(serde_json::from_value(update).unwrap(), |_| MeshOffers::default());
    }

    fn pod() -> Value {
        json!({ "namespace": "shop", "account": "db", "node": "n", "addresses": ["10.1.0.7"] })
    }

    fn ports(table: &ClosedSocketTable) -> Vec<u16> {
        table.all.iter().map(SocketAddr::port).collect()
    }

    /// The state after a sidecar with `health` has reported a closed port and left.
    fn after_exit(health: Health) -> (Inventory, ClosedSocketTable) {
        let mut inventory = Inventory::new("phx.mesh".parse().unwrap());
        let all = json!({ "services": { "db.shop": {} }, "instances": { "shop/db-0": pod() } });
        apply(&mut inventory, all);
        let name = || "db.shop".parse().unwrap();
        let ports = ["5432/tcp", "8008/http", "53/udp"].map(|port| port.parse().unwrap());
        let ports = PortSet::try_from(Vec::from(ports)).unwrap();
        let row = WorkloadRow {
            workload: SIDECAR,
            identity: "spiffe://phx.mesh/ns/shop/sa/db".parse().unwrap(),
            services: vec![WorkloadService { name: name(), ports, health }],
            locality: Locality { region: "r".into(), zone: "z".into() },
            weight: 1,
            overlay: vec!["10.1.0.7:7448".parse().unwrap()],
            release: String::new(),
            svid_key: [1; 32],
            older_keys: Box::default(),
            seq: 0,
            attached: true,
            member: None,
            closed_ports: Box::new([(name(), 5432)]),
            instance: Some(InstanceDigest::of("shop/db-0")),
        };
        let mut table = ClosedSocketTable::default();
        assert!(table.update(
            &inventory,
            &AssignmentTable::default(),
            [(SIDECAR, Some(&row))].into_iter(),
            |_| true
        ));
        assert_eq!(*table.all, BTreeSet::from(["10.1.0.7:5432".parse().unwrap()]));
        table.update(
            &inventory,
            &AssignmentTable::default(),
            [(SIDECAR, None)].into_iter(),
            |_| false,
        );
        (inventory, table)
    }

    #[test]
    fn ports_stay_closed_after_a_drain_and_all_close_with_the_death_of_the_sidecar() {
        for (health, closed) in [(Health::Draining, vec![5432]), (Health::Unhealthy, vec![])] {
            let (_, mut table) = after_exit(health);
            assert_eq!(ports(&table), closed);
            assert!(table.handle_death(SIDECAR));
            assert_eq!(ports(&table), [5432, 8008]);
        }
    }

    #[test]
    fn they_open_with_the_next_sidecar_or_owner_of_the_address() {
        for (instances, has_sidecar, closed) in [
            (json!({}), false, 1),
            (json!({}), true, 0),
            (json!({ "shop/db-0": null }), false, 0),
            (json!({ "shop/db-1": pod() }), false, 0),
            (json!({ "shop/db-0": null, "shop/db-1": pod() }), false, 0),
        ] {
            let (mut inventory, mut table) = after_exit(Health::Draining);
            apply(&mut inventory, json!({ "instances": instances }));
            let has_changed =
                table.update(&inventory, &AssignmentTable::default(), std::iter::empty(), |_| {
                    has_sidecar
                });
            assert_eq!((table.all.len(), has_changed), (closed, closed == 0), "{instances}");
        }
    }
}
