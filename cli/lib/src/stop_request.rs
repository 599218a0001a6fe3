//! Lets a command that runs until it is interrupted finish in an orderly way.

use anyhow::{Context, Result};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Signals that stop a command. Must be created within a Tokio runtime.
pub(crate) struct CommandSignals {
    interrupt: Signal,
    terminate: Signal,
    hangup: Signal,
}

impl CommandSignals {
    pub(crate) fn new() -> Result<Self> {
        let handler = |kind| signal(kind).context("cannot install signal handlers");
        Ok(Self {
            interrupt: handler(SignalKind::interrupt())?,
            terminate: handler(SignalKind::terminate())?,
            hangup: handler(SignalKind::hangup())?,
        })
    }

    pub(crate) async fn next(&mut self) -> &'static str {
        tokio::select! {
            _ = self.interrupt.recv() => "SIGINT",
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.hangup.recv() => "SIGHUP",
        }
    }
}

/// [`CommandSignals`] for blocking code.
#[derive(Debug)]
pub(crate) struct StopRequest {
    pub(crate) sender: SyncSender<()>,
    receiver: Receiver<()>,
}

impl StopRequest {
    pub(crate) fn on_signals() -> Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let mut signals = runtime.block_on(async { CommandSignals::new() })?;
        let (sender, receiver) = sync_channel(1);
        let on_signal = sender.clone();
        std::thread::Builder::new().name("signals".into()).spawn(move || {
            runtime.block_on(signals.next());
            let _ = on_signal.try_send(());
        })?;
        Ok(Self { sender, receiver })
    }

    /// Waits for at most `limit`, and returns whether the command should stop.
    pub(crate) fn arrives_within(&self, limit: Duration) -> bool {
        self.receiver.recv_timeout(limit).is_ok()
    }
}
