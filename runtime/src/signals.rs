//! Signal handling: SIGTERM and SIGINT for shutdown.
//!
//! The caller handles the first shutdown signal. A second one exits immediately.

use std::io;
use tokio::runtime::Builder;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::oneshot;

/// The exit code after a second signal: 128 + SIGINT, as in shells.
pub const FORCED_EXIT: i32 = 130;

/// Installs SIGTERM and SIGINT handlers immediately and resolves with the name of the first signal.
/// A second signal exits with code 130. The handlers have their own thread, so this works even if
/// the runtimes are stuck.
///
/// # Errors
/// The thread or the handlers could not be set up.
pub fn shutdown_signal() -> io::Result<impl Future<Output = &'static str> + Send + 'static> {
    let (first, received) = oneshot::channel();
    let (ready, installed) = std::sync::mpsc::sync_channel(1);
    std::thread::Builder::new().name("signals".to_owned()).spawn(move || {
        let setup = Builder::new_current_thread().enable_io().build().and_then(|runtime| {
            let entered = runtime.enter();
            let handlers = StopSignals::new()?;
            drop(entered);
            Ok((runtime, handlers))
        });
        match setup {
            Ok((runtime, handlers)) => {
                let _ = ready.send(Ok(()));
                runtime.block_on(handle_stop_signals(handlers, first));
            }
            Err(error) => drop(ready.send(Err(error))),
        }
    })?;
    installed.recv().map_err(|_| io::Error::other("the signal thread exited during startup"))??;
    Ok(async move {
        match received.await {
            Ok(name) => name,
            // unreachable in practice: the thread never drops the sender without sending
            Err(_) => std::future::pending().await,
        }
    })
}

struct StopSignals {
    terminate: Signal,
    interrupt: Signal,
}

impl StopSignals {
    fn new() -> io::Result<Self> {
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
        })
    }

    async fn next(&mut self) -> &'static str {
        tokio::select! {
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
        }
    }
}

async fn handle_stop_signals(mut stop: StopSignals, first: oneshot::Sender<&'static str>) {
    let name = stop.next().await;
    tracing::info!(signal = name, "shutting down; a second signal exits immediately");
    let _ = first.send(name);
    let name = stop.next().await;
    tracing::error!(signal = name, "second signal received, exiting without finishing shutdown");
    std::process::exit(FORCED_EXIT);
}
