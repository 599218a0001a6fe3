//! DNS server for `clusterset.local`, for pods without sidecars. The cluster DNS forwards that zone
//! here.
//!
//! Records come from `ServiceImport` objects and from the EndpointSlices of headless imports.

use crate::api_client::{watch_backoff, watch_config};
use crate::labels::{IMPORT_NAME, SOURCE_CLUSTER};
use crate::list_tracker::{ListTracker, WatchResult};
use crate::object_key::ObjectKey;
use causeway_runtime::Tasks;
use futures_util::{Stream, StreamExt};
use hickory_server::net::runtime::Time;
use hickory_server::proto::op::{Header, HeaderCounts, Metadata, OpCode, ResponseCode};
use hickory_server::proto::rr::rdata::{A, AAAA, SRV};
use hickory_server::proto::rr::{Name, RData, Record, RecordType};
use hickory_server::server::{Request, RequestHandler, ResponseHandler, ResponseInfo, Server};
use hickory_server::zone_handler::MessageResponseBuilder;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::core::{ApiResource, DynamicObject};
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Client, ResourceExt};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

const ZONE: &str = "clusterset.local";
/// Record TTL in seconds, the same as CoreDNS uses for Services.
const TTL: u32 = 5;
/// Idle timeout of a TCP connection, and how many responses may be queued on it.
const TCP_IDLE_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_QUEUED_RESPONSES: usize = 32;

/// Records by name, in lower case and without the trailing dot.
type ClusterSetRecords = HashMap<String, BTreeSet<ClusterSetRecord>>;

/// A record without its name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum ClusterSetRecord {
    Address(IpAddr),
    Port { port: u16, target: String },
}

impl ClusterSetRecord {
    fn to_record(&self, name: &Name, wanted: RecordType) -> Option<Record> {
        let data = match (self, wanted) {
            (Self::Address(IpAddr::V4(ip)), RecordType::A) => RData::A(A(*ip)),
            (Self::Address(IpAddr::V6(ip)), RecordType::AAAA) => RData::AAAA(AAAA(*ip)),
            (Self::Port { port, target }, RecordType::SRV) => {
                RData::SRV(SRV::new(0, 100, *port, Name::from_ascii(format!("{target}.")).ok()?))
            }
            _ => return None,
        };
        Some(Record::from_rdata(name.clone(), TTL, data))
    }
}

/// The objects from which records are built.
#[derive(Debug, Default)]
struct ImportObjects {
    imports: BTreeMap<ObjectKey, Value>,
    slices: BTreeMap<ObjectKey, EndpointSlice>,
}

impl ImportObjects {
    fn names(&self) -> ClusterSetRecords {
        let mut names = ClusterSetRecords::new();
        for (key, spec) in &self.imports {
            let service = format!("{}.{}.svc.{ZONE}", key.name, key.namespace);
            let ports = ports(spec);
            let at = names.entry(service.clone()).or_default();
            if spec["type"] != "Headless" {
                let ips = spec["ips"].as_array().into_iter().flatten();
                at.extend(
                    ips.filter_map(|ip| ip.as_str()?.parse().ok()).map(ClusterSetRecord::Address),
                );
                at.extend(ports.iter().map(|(port, _)| ClusterSetRecord::Port {
                    port: *port,
                    target: service.clone(),
                }));
                for (port, prefix) in ports {
                    let at = names.entry(format!("{prefix}.{service}")).or_default();
                    at.insert(ClusterSetRecord::Port { port, target: service.clone() });
                }
                continue;
            }
            let label = |slice: &&EndpointSlice, name: &str| {
                slice.labels().get(name).cloned().unwrap_or_default()
            };
            let own = self
                .slices
                .values()
                .filter(|slice| slice.namespace().as_deref() == Some(&*key.namespace));
            for slice in own.filter(|slice| label(slice, IMPORT_NAME) == *key.name) {
                let cluster = label(&slice, SOURCE_CLUSTER);
                for endpoint in &slice.endpoints {
                    let ips: Vec<IpAddr> =
                        endpoint.addresses.iter().filter_map(|ip| ip.parse().ok()).collect();
                    let Some(first) = ips.first() else { continue };
                    // CoreDNS names a pod without a hostname in the same way.
                    let host = endpoint.hostname.clone();
                    let host = host.unwrap_or_else(|| first.to_string().replace(['.', ':'], "-"));
                    let pod = format!("{host}.{cluster}.{service}");
                    names
                        .entry(pod.clone())
                        .or_default()
                        .extend(ips.iter().copied().map(ClusterSetRecord::Address));
                    let at = names.entry(service.clone()).or_default();
                    at.extend(ips.iter().copied().map(ClusterSetRecord::Address));
                    at.extend(ports.iter().map(|(port, _)| ClusterSetRecord::Port {
                        port: *port,
                        target: pod.clone(),
                    }));
                    for (port, prefix) in &ports {
                        let at = names.entry(format!("{prefix}.{service}")).or_default();
                        at.insert(ClusterSetRecord::Port { port: *port, target: pod.clone() });
                    }
                }
            }
        }
        names
    }
}

/// The ports of an import, each with the prefix of its SRV name.
fn ports(spec: &Value) -> Vec<(u16, String)> {
    let port = |port: &Value| {
        let text = |field: &str| port[field].as_str().unwrap_or_default().to_lowercase();
        Some((
            u16::try_from(port["port"].as_u64()?).ok()?,
            format!("_{}._{}", text("name"), text("protocol")),
        ))
    };
    spec["ports"].as_array().into_iter().flatten().filter_map(port).collect()
}

#[derive(Clone, Default)]
struct ClusterSetZone(Arc<RwLock<ClusterSetRecords>>);

impl ClusterSetZone {
    fn set(&self, names: ClusterSetRecords) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = names;
    }

    /// Looks up the records of a name, or returns an error code.
    fn find(&self, name: &Name, wanted: RecordType) -> Result<Vec<Record>, ResponseCode> {
        let text = name.to_lowercase().to_ascii();
        let text = text.trim_end_matches('.');
        if text != ZONE && !text.ends_with(&format!(".{ZONE}")) {
            return Err(ResponseCode::Refused);
        }
        let names = self.0.read().unwrap_or_else(PoisonError::into_inner);
        match names.get(text) {
            Some(data) => Ok(data.iter().filter_map(|data| data.to_record(name, wanted)).collect()),
            // An empty non-terminal exists (RFC 8020).
            None if text == ZONE
                || names.keys().any(|name| name.ends_with(&format!(".{text}"))) =>
            {
                Ok(Vec::new())
            }
            None => Err(ResponseCode::NXDomain),
        }
    }
}

#[async_trait::async_trait]
impl RequestHandler for ClusterSetZone {
    async fn handle_request<R: ResponseHandler, T: Time>(
        &self,
        request: &Request,
        mut out: R,
    ) -> ResponseInfo {
        let mut metadata = Metadata::response_from_request(&request.metadata);
        metadata.authoritative = true;
        let found = match request.request_info() {
            Ok(info) if request.metadata.op_code == OpCode::Query => {
                self.find(info.query.original().name(), info.query.query_type())
            }
            Ok(_) => Err(ResponseCode::NotImp),
            Err(_) => Err(ResponseCode::FormErr),
        };
        let records = found.unwrap_or_else(|code| {
            metadata.response_code = code;
            Vec::new()
        });
        let response = MessageResponseBuilder::from_message_request(request).build(
            metadata,
            &records,
            [],
            [],
            [],
        );
        match out.send_response(response).await {
            Ok(info) => info,
            Err(error) => {
                tracing::debug!(%error, "cannot send a DNS answer for {ZONE}");
                let counts = HeaderCounts::default();
                Header { metadata, counts }.into()
            }
        }
    }
}

/// Serves at `listen` until `tasks` are canceled. `kind` is the `ServiceImport` resource.
///
/// # Errors
/// An address cannot be bound.
pub(crate) async fn serve(
    client: Client,
    kind: ApiResource,
    listen: Vec<SocketAddr>,
    tasks: Tasks,
) -> std::io::Result<()> {
    let zone = ClusterSetZone::default();
    let mut server = Server::new(zone.clone());
    for addr in listen {
        server.register_socket(tokio::net::UdpSocket::bind(addr).await?);
        server.register_listener(
            tokio::net::TcpListener::bind(addr).await?,
            TCP_IDLE_TIMEOUT,
            MAX_QUEUED_RESPONSES,
        );
    }
    let imports = watcher(Api::<DynamicObject>::all_with(client.clone(), &kind), watch_config());
    let slices = watcher(Api::<EndpointSlice>::all(client), watch_config().labels(SOURCE_CLUSTER));
    let imports = pin!(imports.backoff(watch_backoff()));
    let slices = pin!(slices.backoff(watch_backoff()));
    tokio::select! {
        () = watch_loop(imports, slices, &zone) => {}
        () = tasks.cancelled() => {}
    }
    server.shutdown_gracefully().await.map_err(std::io::Error::other)
}

async fn watch_loop(
    mut imports: impl Stream<Item = WatchResult<DynamicObject>> + Unpin,
    mut slices: impl Stream<Item = WatchResult<EndpointSlice>> + Unpin,
    zone: &ClusterSetZone,
) {
    let mut cache = ImportObjects::default();
    let mut import_list = ListTracker::default();
    let mut slice_list = ListTracker::default();
    let mut is_changed = false;
    loop {
        // Batch changes that arrive together.
        let pause = if is_changed { Duration::from_millis(20) } else { Duration::from_secs(3600) };
        tokio::select! {
            // An error usually means that the CRD is missing. The stream retries with backoff.
            event = imports.next() => if let Some(Ok(event)) = event {
                let spec = |object: DynamicObject| object.data["spec"].clone();
                import_list.update(&mut cache.imports, event, spec);
                is_changed = true;
            },
            event = slices.next() => if let Some(Ok(event)) = event {
                slice_list.update(&mut cache.slices, event, |slice| slice);
                is_changed = true;
            },
            () = tokio::time::sleep(pause) => {
                if std::mem::take(&mut is_changed) {
                    zone.set(cache.names());
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn zone() -> ClusterSetZone {
        let key = |name: &str| ObjectKey { namespace: "shop".into(), name: name.into() };
        let port = json!([
            { "name": "http", "protocol": "TCP", "port": 80 },
            { "name": "dns", "protocol": "UDP", "port": 80 }
        ]);
        let slice = json!({
            "metadata": {
                "namespace": "shop", "labels": { IMPORT_NAME: "db", SOURCE_CLUSTER: "phx" }
            },
            "addressType": "IPv4",
            "endpoints": [
                { "addresses": ["10.0.0.7"], "hostname": "db-0" }, { "addresses": ["10.0.0.8"] }
            ],
        });
        let imports = ImportObjects {
            imports: [
                (key("orders"), json!({
                    "type": "ClusterSetIP", "ips": ["10.96.0.1"], "ports": port
                })),
                (key("db"), json!({
                    "type": "Headless", "ports": [{ "name": "db", "protocol": "TCP", "port": 5432 }]
                })),
            ]
            .into(),
            slices: [(key("db-phx"), serde_json::from_value(slice).unwrap())].into(),
        };
        let zone = ClusterSetZone::default();
        zone.set(imports.names());
        zone
    }

    fn ask(name: &str, wanted: RecordType) -> Result<Vec<String>, ResponseCode> {
        let found = zone().find(&Name::from_ascii(name).unwrap(), wanted)?;
        Ok(found.iter().map(|record| record.data.to_string()).collect())
    }

    #[test]
    fn service_and_pod_names_resolve() {
        let found = |name: &str, wanted| ask(name, wanted).unwrap().join(" ");
        assert_eq!(found("Orders.shop.svc.clusterset.local.", RecordType::A), "10.96.0.1");
        assert_eq!(found("orders.shop.svc.clusterset.local.", RecordType::AAAA), "");
        let one = "0 100 80 orders.shop.svc.clusterset.local.";
        assert_eq!(
            found("orders.shop.svc.clusterset.local.", RecordType::SRV),
            one,
            "each port and target once"
        );
        assert_eq!(found("_http._tcp.orders.shop.svc.clusterset.local.", RecordType::SRV), one);
        assert_eq!(found("db.shop.svc.clusterset.local.", RecordType::A), "10.0.0.7 10.0.0.8");
        assert_eq!(found("db-0.phx.db.shop.svc.clusterset.local.", RecordType::A), "10.0.0.7");
        assert_eq!(
            found("db.shop.svc.clusterset.local.", RecordType::SRV),
            "0 100 5432 10-0-0-8.phx.db.shop.svc.clusterset.local. 0 100 5432 \
             db-0.phx.db.shop.svc.clusterset.local."
        );
    }

    #[test]
    fn unknown_and_foreign_names_get_their_error_codes() {
        assert_eq!(
            ask("web.shop.svc.clusterset.local.", RecordType::A),
            Err(ResponseCode::NXDomain)
        );
        assert_eq!(ask("shop.svc.clusterset.local.", RecordType::A), Ok(Vec::new()));
        assert_eq!(ask("example.com.", RecordType::A), Err(ResponseCode::Refused));
    }
}
