//! The test fixture: a server, its names and a client.

use causeway_dns::{
    DnsConfig, DnsMetrics, DnsServer, DnsUpstreams, MeshNameError, MeshNames, ResolvedVip,
};
use causeway_model::{Vip, VipName};
use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query};
use hickory_proto::rr::rdata::opt::{EdnsCode, EdnsOption};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

/// Timeout after which a test fails.
pub(crate) const DEADLINE: Duration = Duration::from_secs(20);

/// A fake name table. Three names need a lookup: `late` resolves, `gone` fails and `never` hangs.
#[derive(Default)]
pub(crate) struct Table {
    known: HashMap<VipName, ResolvedVip>,
    pub(crate) known_asked: AtomicUsize,
    pub(crate) resolve_asked: AtomicUsize,
    /// The addresses observed for Kubernetes services.
    pub(crate) addresses: Mutex<Vec<(VipName, Vec<IpAddr>, bool)>>,
}

impl Table {
    fn with(mut self, name: &str, number: u32, ports: &str) -> Self {
        let ports: Vec<_> = ports
            .split(' ')
            .filter(|port| !port.is_empty())
            .map(|port| port.parse().unwrap())
            .collect();
        let vip = Vip::new(number).unwrap();
        let ports = ports.try_into().unwrap();
        let resolved = ResolvedVip {
            vip,
            ports,
            is_local: !name.starts_with("far"),
            details: Default::default(),
        };
        self.known.insert(name.parse().unwrap(), resolved);
        self
    }
}

impl MeshNames for Table {
    fn cached(&self, name: &VipName) -> Option<ResolvedVip> {
        self.known_asked.fetch_add(1, Ordering::Relaxed);
        if name.service.service().as_str() == "late" {
            return None;
        }
        let cluster = name.pinned_cluster().cloned();
        self.known.get(&VipName { cluster, ..name.clone() }).cloned()
    }

    fn resolve(
        &self,
        name: VipName,
    ) -> Pin<Box<dyn Future<Output = Result<ResolvedVip, MeshNameError>> + Send + 'static>> {
        self.resolve_asked.fetch_add(1, Ordering::Relaxed);
        let late = self.known.get(&name).cloned();
        Box::pin(async move {
            match name.service.service().as_str() {
                "late" => late.ok_or(MeshNameError::Unknown),
                "gone" => Err(MeshNameError::Unavailable("no gateway answers".to_owned())),
                "never" => std::future::pending().await,
                _ => Err(MeshNameError::Unknown),
            }
        })
    }

    fn observe_addresses(&self, service: &VipName, ips: &[IpAddr], are_pods: bool) {
        self.addresses.lock().unwrap().push((service.clone(), ips.to_vec(), are_pods));
    }

    fn name_of(&self, vip: Vip) -> Option<VipName> {
        self.known.iter().find(|(_, resolved)| resolved.vip == vip).map(|(name, _)| name.clone())
    }
}

/// A running server.
pub(crate) struct World {
    pub(crate) address: SocketAddr,
    pub(crate) table: Arc<Table>,
    pub(crate) metrics: DnsMetrics,
    pub(crate) stop: CancellationToken,
    pub(crate) running: JoinHandle<()>,
}

impl Drop for World {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

/// A configuration for tests, with these upstreams.
pub(crate) fn config(upstreams: &[SocketAddr]) -> DnsConfig {
    let upstream = if upstreams.is_empty() {
        DnsUpstreams::None
    } else {
        DnsUpstreams::List(upstreams.to_vec())
    };
    DnsConfig { listen: vec!["127.0.0.1:0".parse().unwrap()], upstream, ..DnsConfig::default() }
}

impl World {
    /// Starts a server with this configuration.
    pub(crate) fn start(config: &DnsConfig) -> Self {
        let many: Vec<String> = (1..=64).map(|port| format!("{port}/tcp")).collect();
        let table = Table::default()
            .with("pay.shop", 0x1_0203, "80/http 443/http 53/udp 443/udp 9000/grpc 5432")
            .with("pay.shop@phx", 7, "80/http")
            .with("late.shop", 8, "80/http")
            .with("many.shop", 9, &many.join(" "))
            .with("bare.shop", 10, "")
            .with("far.shop", 11, "80/http");
        let table = Arc::new(table);
        let metrics = DnsMetrics::new();
        let server =
            DnsServer::bind(config, Arc::clone(&table) as Arc<dyn MeshNames>, metrics.clone())
                .unwrap();
        let address = server.local_addrs()[0];
        let stop = CancellationToken::new();
        let running = tokio::spawn({
            let stop = stop.clone();
            async move { server.serve(stop).await.unwrap() }
        });
        Self { address, table, metrics, stop, running }
    }

    /// Queries `name` over UDP with EDNS.
    pub(crate) async fn ask(&self, name: &str, kind: RecordType) -> Message {
        ask_udp(self.address, &question(name, kind)).await
    }
}

/// A query with EDNS.
pub(crate) fn question(name: &str, kind: RecordType) -> Message {
    let mut message = plain(name, kind);
    let mut edns = Edns::new();
    edns.set_max_payload(4096);
    message.set_edns(edns);
    message
}

/// A query without EDNS.
pub(crate) fn plain(name: &str, kind: RecordType) -> Message {
    let mut message = Message::new(0x1234, MessageType::Query, OpCode::Query);
    message.metadata.recursion_desired = true;
    message.add_query(Query::query(Name::from_ascii(name).unwrap(), kind));
    message
}

/// Sends bytes over UDP and waits for the answer.
pub(crate) async fn exchange(to: SocketAddr, packet: &[u8]) -> Vec<u8> {
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    socket.send_to(packet, to).await.unwrap();
    let mut answer = vec![0; 65_535];
    let (len, from) =
        tokio::time::timeout(DEADLINE, socket.recv_from(&mut answer)).await.unwrap().unwrap();
    assert_eq!(from, to);
    answer.truncate(len);
    answer
}

/// Sends a query over UDP and returns the answer.
pub(crate) async fn ask_udp(to: SocketAddr, question: &Message) -> Message {
    let answer = exchange(to, &question.to_vec().unwrap()).await;
    assert!(answer.len() <= 1232, "{}", answer.len());
    let answer = Message::from_vec(&answer).unwrap();
    assert_eq!((answer.id, answer.message_type), (question.id, MessageType::Response));
    answer
}

/// Sends a query over TCP and returns the answer.
pub(crate) async fn ask_tcp(stream: &mut TcpStream, question: &Message) -> Message {
    send_tcp(stream, question).await;
    read_tcp(stream).await.unwrap()
}

/// Sends a query over TCP.
pub(crate) async fn send_tcp(stream: &mut TcpStream, question: &Message) {
    let bytes = question.to_vec().unwrap();
    stream.write_u16(bytes.len().try_into().unwrap()).await.unwrap();
    stream.write_all(&bytes).await.unwrap();
}

/// The next answer over TCP, or `None` at the end of the stream.
pub(crate) async fn read_tcp(stream: &mut TcpStream) -> Option<Message> {
    let read = async {
        let mut bytes = vec![0; usize::from(stream.read_u16().await.ok()?)];
        stream.read_exact(&mut bytes).await.ok()?;
        Some(Message::from_vec(&bytes).unwrap())
    };
    tokio::time::timeout(DEADLINE, read).await.unwrap()
}

/// Waits until `holds` returns true.
pub(crate) async fn until(what: &str, holds: impl Fn() -> bool) {
    let wait = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    assert!(tokio::time::timeout(DEADLINE, wait).await.is_ok(), "{what}");
}

/// The data of each record.
pub(crate) fn data(records: &[Record]) -> Vec<RData> {
    records.iter().map(|record| record.data.clone()).collect()
}

/// The code and text of an answer's extended DNS error.
pub(crate) fn extended_error(answer: &Message) -> Option<(u16, String)> {
    match answer.edns.as_ref()?.option(EdnsCode::Unknown(15))? {
        EdnsOption::Unknown(_, bytes) => {
            let (code, text) = bytes.split_first_chunk()?;
            Some((u16::from_be_bytes(*code), String::from_utf8(text.to_vec()).unwrap()))
        }
        _ => None,
    }
}
