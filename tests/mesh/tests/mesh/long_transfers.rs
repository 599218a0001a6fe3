//! Large packets and compression between real processes.

use causeway_test_mesh::{Cluster, Mesh, SOON, Service, Sidecar, wait_until};
use std::io::{Read, Write};
use std::net::TcpStream;

const PLAIN: &str = "plain.shop:7";
const COMPRESSED: &str = "text.shop:7";

/// A connection to an echo service.
struct EchoTransfer {
    tcp: TcpStream,
    blocks: u64,
}

impl EchoTransfer {
    fn connect(client: &Sidecar, service: &str) -> Self {
        let tcp = TcpStream::connect(client.addr(service)).unwrap();
        tcp.set_read_timeout(Some(SOON)).unwrap();
        Self { tcp, blocks: 0 }
    }

    /// Sends 4 MB in numbered blocks, and checks their echo.
    fn advance(&mut self) {
        for _ in 0..16 {
            self.blocks += 1;
            let block = format!("\0{:09}", self.blocks).repeat(25_000).into_bytes();
            let mut echoed = vec![0; block.len()];
            self.tcp.write_all(&block).unwrap();
            self.tcp.read_exact(&mut echoed).unwrap();
            assert!(echoed == block, "block {} has changed", self.blocks);
        }
    }
}

/// A client in `iad`, and a server in `phx`.
pub(crate) struct TransferPair {
    clusters: [Cluster; 2],
    sidecars: [Sidecar; 2],
    _echo: Service,
}

impl TransferPair {
    /// The server has several workers and compression if it `is_current`.
    pub(crate) fn start([gateways, client, server]: [&Mesh; 3], is_current: bool) -> Self {
        let (iad, phx) = gateways.pair(2);
        let echo = Service::echo();
        let mut server =
            server.sidecar(&phx, "server").serve(PLAIN, echo.addr()).serve(COMPRESSED, echo.addr());
        if is_current {
            server = server.flag("--compression", "text.shop").flag("--workers.min", "2");
        }
        let server = server.start();
        for service in ["plain.shop", "text.shop"] {
            gateways.ok(&["export", service, "--context", "phx"]);
            for gateway in &iad.gateways {
                gateways.wait_offer(&gateway.context, service, "phx", 1);
            }
        }
        let client = client.sidecar(&iad, "client").listen(PLAIN).listen(COMPRESSED).start();
        Self { clusters: [iad, phx], sidecars: [client, server], _echo: echo }
    }

    fn metrics(&self, name: &str) -> [f64; 2] {
        self.sidecars.each_ref().map(|sidecar| sidecar.scrape().sum(name, ""))
    }

    /// Uses both features, and kills a gateway of each cluster.
    pub(crate) fn assert_both_work(mut self) {
        let [mut plain, mut text] =
            [PLAIN, COMPRESSED].map(|service| EchoTransfer::connect(&self.sidecars[0], service));
        wait_until(SOON * 3, "large packets carry data", || {
            plain.advance();
            self.metrics("causeway_overlay_sent_fragments_total").iter().all(|sent| *sent > 1e3)
        });
        for cluster in &mut self.clusters {
            cluster.gateways[1].process.kill();
            plain.advance();
            text.advance();
        }
        let saved = self.metrics("causeway_compression_saved_bytes_total");
        assert!(saved.iter().all(|saved| (7e6..8e6).contains(saved)), "{saved:?}");
    }

    pub(crate) fn assert_neither_is_used(self) {
        let mut text = EchoTransfer::connect(&self.sidecars[0], COMPRESSED);
        (0..6).for_each(|_| text.advance());
        for name in ["overlay_sent_fragments", "compression_input_bytes"] {
            assert_eq!(self.metrics(&format!("causeway_{name}_total")), [0.0; 2], "{name}");
        }
    }
}

#[test]
fn large_packets_and_compression_survive_the_loss_of_gateways() {
    TransferPair::start([&Mesh::new("long-transfers"); 3], true).assert_both_work();
}
