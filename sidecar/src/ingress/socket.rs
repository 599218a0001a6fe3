//! The kernel's limits for a client's socket.

use socket2::{SockRef, TcpKeepalive};
use std::time::Duration;
use tokio::net::TcpStream;

/// How much unsent data the kernel takes for one client.
const MAX_UNSENT_BYTES: u32 = 32 << 10;
/// Finds the clients of silent WebSockets and streams that have disappeared.
const KEEPALIVE: Duration = Duration::from_secs(60);

/// Makes the kernel close `tcp` if the client takes no data for `timeout`.
pub(crate) fn limit_socket(tcp: &TcpStream, timeout: Duration) {
    // some emulated kernels lack these options
    let socket = SockRef::from(tcp);
    let results = [
        socket.set_tcp_user_timeout(Some(timeout)),
        socket.set_tcp_notsent_lowat(MAX_UNSENT_BYTES),
        socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE)),
    ];
    for error in results.into_iter().filter_map(Result::err) {
        tracing::debug!(%error, "cannot set a limit on the client's socket");
    }
}
