//! Hot restart: takes over from the previous process and hands over to the next.

use super::sockets::StartupSockets;
use crate::egress::ResolvedHosts;
use crate::outbound::{FlowProxy, InheritedVipSockets};
use crate::socket_ownership::SocketOwnership;
use causeway_control::ControlClient;
use causeway_model::Defaults;
use causeway_runtime::{
    Drain, HandoverListener, HandoverSet, PostReadySockets, Predecessor, Readiness,
};
use sd_notify::NotifyState;
use std::path::PathBuf;
use std::sync::Arc;

/// The state needed to acquire and release socket ownership.
pub(super) struct SidecarHotRestart {
    predecessor: Option<Predecessor>,
    inherited: Option<InheritedVipSockets>,
    handover_set: Option<HandoverSet>,
    dir: Option<PathBuf>,
    ownership: SocketOwnership,
}

impl SidecarHotRestart {
    /// `sockets` were inherited or bound for the state directory `dir`.
    pub(super) fn new(
        sockets: StartupSockets,
        dir: Option<PathBuf>,
        ownership: SocketOwnership,
    ) -> Self {
        let StartupSockets { predecessor, inherited, handover_set, .. } = sockets;
        Self { predecessor, inherited, handover_set, dir, ownership }
    }

    /// Takes ownership once this process is ready, then offers a handover until the drain begins.
    pub(super) async fn run(
        mut self,
        readiness: Readiness,
        control: ControlClient,
        drain: Drain,
        flows: Arc<FlowProxy>,
        hosts: ResolvedHosts,
    ) {
        tokio::select! {
            () = readiness.wait() => {}
            // the previous process continues unaffected
            () = drain.started() => return self.close(),
        }
        let late = match self.predecessor.take() {
            Some(process) => {
                become_main_process();
                let late = process.confirm().await;
                // the previous process has just saved its latest answers
                hosts.load();
                late
            }
            None => PostReadySockets::default(),
        };
        // must happen before the first DNS query for such a name
        if let Some(inherited) = self.inherited.take() {
            inherited.complete(late.listeners);
        }
        flows.inherit(late.flows);
        self.ownership.acquire();
        let (Some(handover_set), Some(dir)) = (&self.handover_set, &self.dir) else { return };
        if let Err(error) = handover_set.lock().write_pid() {
            tracing::warn!(
                %error, reason = error.reason(),
                "the lock of the state directory names another process"
            );
        }
        let listener = match HandoverListener::bind(dir) {
            Ok(listener) => listener,
            Err(error) => {
                tracing::warn!(
                    %error, reason = error.reason(),
                    "the next process will not be able to take over from this one"
                );
                return self.close();
            }
        };
        let retained = async {
            hosts.save().await;
            if keeps_connections(&control) { flows.handover.collect().await } else { Vec::new() }
        };
        tokio::select! {
            never = flows.handover.sweep() => match never {},
            never = hosts.keep_saved() => match never {},
            () = drain.started() => {
                self.close();
                listener.remove();
                hosts.save().await;
            }
            successor = listener.hand_over(handover_set, retained) => {
                tracing::info!(
                    pid = successor.pid,
                    "another process has taken over; draining and exiting"
                );
                control.release_state_dir();
                if let Err(error) = handover_set.lock().leave() {
                    tracing::warn!(
                        %error,
                        "cannot release the state directory after the handover: if the new \
                         process exits, stop this one before you start another"
                    );
                }
                self.ownership.release();
            }
        }
    }

    /// Closes the handover duplicates, so that connections are refused instead of queuing
    /// unaccepted.
    fn close(&self) {
        self.handover_set.iter().for_each(HandoverSet::clear);
    }
}

/// Whether a process that has been replaced may outlast its drain period. systemd allows that.
pub(super) fn keeps_connections(control: &ControlClient) -> bool {
    *control.defaults().borrow() >= Defaults::V0_3 || std::env::var_os("NOTIFY_SOCKET").is_some()
}

/// Tells systemd, if it runs this process. It would stop the unit when the previous one exits.
fn become_main_process() {
    if let Err(error) = sd_notify::notify(&[NotifyState::MainPid(std::process::id())]) {
        tracing::warn!(
            %error,
            "cannot send MAINPID to systemd, which will stop this unit when the old process exits: \
             restart the unit"
        );
    }
}
