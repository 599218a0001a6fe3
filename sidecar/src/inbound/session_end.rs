//! Lets clients learn that a port has closed before they see the end of their sessions.
//!
//! They reconnect at once, and try their next host only if `connect` fails.

use super::application::AppConnector;
use crate::host_ports::{is_observable, sock_diag::finds_listener};
use crate::wake_filter::poll_when_woken;
use causeway_wire::data::StreamHeader;
use std::pin::pin;
use std::time::{Duration, Instant};
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::time::sleep;

/// Shorter connections are too many to check each.
const MIN_SESSION: Duration = Duration::from_millis(500);
/// A process that exits closes its sockets one by one.
const EXIT_TIME: Duration = Duration::from_millis(5);
/// How much longer than data a report may take to reach the client.
const REPORT_TIME: Duration = Duration::from_millis(200);

/// Runs `relay`, with a pause if the application closes both `tcp` and its listener.
pub(super) async fn end_after_port_report<F: Future>(
    app: &AppConnector,
    header: &StreamHeader,
    tcp: &TcpStream,
    relay: impl FnOnce() -> F,
) -> F::Output {
    // created here, because a future that is passed in takes its space twice
    let mut relay = pin!(relay());
    if app.reports_closed_ports {
        let began = Instant::now();
        // this interest includes a FIN and a reset, but no data
        let mut closed = Box::pin(tcp.ready(Interest::PRIORITY));
        tokio::select! {
            biased;
            _ = poll_when_woken(closed.as_mut()) => {}
            end = &mut relay => return end,
        }
        if began.elapsed() >= MIN_SESSION {
            Box::pin(wait_for_report(app, header)).await;
        }
    }
    relay.await
}

async fn wait_for_report(app: &AppConnector, header: &StreamHeader) {
    app.record_connection_change();
    sleep(EXIT_TIME).await;
    let addrs = app.addrs(&header.service, header.port);
    if !addrs.iter().copied().any(finds_listener) && addrs.into_iter().any(is_observable) {
        sleep(REPORT_TIME).await;
    }
}
