//! Lets a command that runs until it is interrupted finish in an orderly way.

use anyhow::{Context, Result};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};

/// Completes on SIGINT, SIGTERM or SIGHUP. Must be created within a Tokio runtime.
pub(super) fn stop_signal() -> Result<impl Future<Output = ()>> {
    let handler = |kind| signal(kind).context("cannot install signal handlers");
    let mut interrupt = handler(SignalKind::interrupt())?;
    let mut terminate = handler(SignalKind::terminate())?;
    let mut hangup = handler(SignalKind::hangup())?;
    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            _ = hangup.recv() => {}
        }
    })
}

/// [`stop_signal`] for blocking code.
#[derive(Debug)]
pub(super) struct StopRequest {
    pub(super) sender: SyncSender<()>,
    receiver: Receiver<()>,
}

impl StopRequest {
    pub(super) fn on_signals() -> Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let signal = runtime.block_on(async { stop_signal() })?;
        let (sender, receiver) = sync_channel(1);
        let on_signal = sender.clone();
        std::thread::Builder::new().name("signals".into()).spawn(move || {
            runtime.block_on(signal);
            let _ = on_signal.try_send(());
        })?;
        Ok(Self { sender, receiver })
    }

    /// Waits for at most `limit`, and returns whether the command should stop.
    pub(super) fn arrives_within(&self, limit: Duration) -> bool {
        self.receiver.recv_timeout(limit).is_ok()
    }
}
