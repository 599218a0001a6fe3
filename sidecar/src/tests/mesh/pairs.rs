//! A client and a server sidecar, in one cluster or in two.

use super::{Cluster, Forwarder, Node, Setup, WINDOW};
use std::net::SocketAddr;

/// Two sidecars in one cluster: a client, and a server for `upstream`.
pub(in crate::tests) struct Pair {
    pub(in crate::tests) cluster: Cluster,
    pub(in crate::tests) client: Node,
    pub(in crate::tests) server: Node,
    pub(in crate::tests) listen: SocketAddr,
    pub(in crate::tests) forwarder: Forwarder,
}

pub(in crate::tests) async fn pair(upstream: SocketAddr) -> Pair {
    pair_of(upstream, false).await
}

pub(in crate::tests) async fn pair_of(upstream: SocketAddr, direct: bool) -> Pair {
    pair_with(upstream, direct, WINDOW).await
}

pub(in crate::tests) async fn pair_with(upstream: SocketAddr, direct: bool, window: u32) -> Pair {
    pair_limited(upstream, direct, window, "").await
}

/// A pair with `limits` as the `[limits]` table of both sidecars.
pub(in crate::tests) async fn pair_limited(
    upstream: SocketAddr,
    direct: bool,
    window: u32,
    limits: &str,
) -> Pair {
    start_pair(upstream, direct, window, "", limits).await
}

/// A pair with a direct path, and these top-level `settings` for the server.
pub(in crate::tests) async fn pair_configured(upstream: SocketAddr, settings: &str) -> Pair {
    start_pair(upstream, true, WINDOW, settings, "").await
}

async fn start_pair(
    upstream: SocketAddr,
    direct: bool,
    window: u32,
    settings: &str,
    limits: &str,
) -> Pair {
    let cluster = Cluster::new("iad", 1);
    let forwarder = Forwarder::start(&[&cluster]);
    let node = |instance, account, upstream| Setup {
        forwarder: &forwarder,
        cluster: &cluster,
        instance,
        account,
        trusts: &[],
        upstream,
        direct,
        window,
    };
    let client = Setup { trusts: &[&cluster], ..node(1, "web", None) }.start_with(limits).await;
    let server = Setup { trusts: &[&cluster], ..node(2, "pay", Some(upstream)) };
    let server = server.start_configured(&format!("preconnect = false\n{settings}"), limits).await;
    let mut offer = cluster.offer("pay");
    offer.endpoints = vec![cluster.endpoint(2)];
    client.learns(vec![offer]);
    let listen = client.listen();
    Pair { client, server, listen, cluster, forwarder }
}

/// A client in iad and a server in phx.
pub(in crate::tests) struct RemotePair {
    pub(in crate::tests) iad: Cluster,
    pub(in crate::tests) phx: Cluster,
    pub(in crate::tests) client: Node,
    pub(in crate::tests) server: Node,
    pub(in crate::tests) listen: SocketAddr,
    pub(in crate::tests) forwarder: Forwarder,
}

/// Starts a pair with these top-level `settings` for the client and the server.
pub(in crate::tests) async fn remote_pair(upstream: SocketAddr, settings: [&str; 2]) -> RemotePair {
    let iad = Cluster::new("iad", 1);
    let phx = Cluster::new("phx", 2);
    let forwarder = Forwarder::start(&[&iad, &phx]);
    let trusts = [&iad, &phx];
    let node = |cluster, instance, account, upstream| Setup {
        forwarder: &forwarder,
        cluster,
        instance,
        account,
        trusts: &trusts,
        upstream,
        direct: false,
        window: WINDOW,
    };
    let client = node(&iad, 1, "web", None).start_configured(settings[0], "").await;
    let server = node(&phx, 2, "pay", Some(upstream)).start_configured(settings[1], "").await;
    server.exports_to(&[&iad]);
    let mut offer = phx.offer("pay");
    offer.endpoints = vec![phx.endpoint(2)];
    client.learns(vec![offer]);
    let listen = client.listen();
    RemotePair { iad, phx, client, server, listen, forwarder }
}
