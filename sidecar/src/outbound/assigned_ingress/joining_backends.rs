//! Holds the calls to a backend that has just joined the mesh, until the registry has it.
//!
//! The controller tells the ingress at once, but the sidecars or proxies register a moment later.
//! Calls wait for a missing view, and would fail at once with one that lacks their port.

use crate::names::SubscribedService;
use causeway_model::ServiceName;
use causeway_wire::view::ServiceView;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

const JOIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The backends that are outside the mesh, and those that just were.
#[derive(Default)]
pub(super) struct JoiningBackends {
    outside: BTreeSet<ServiceName>,
    deadlines: BTreeMap<ServiceName, Instant>,
}

impl JoiningBackends {
    pub(super) fn set_outside(&mut self, outside: BTreeSet<ServiceName>) {
        let now = Instant::now();
        self.deadlines.retain(|name, deadline| *deadline > now && !outside.contains(name));
        for name in self.outside.difference(&outside) {
            self.deadlines.insert(name.clone(), now + JOIN_TIMEOUT);
        }
        self.outside = outside;
    }

    /// Hides the views of a joining `service` until one has endpoints.
    pub(super) fn hold(
        &self,
        service: &ServiceName,
        subscribed: SubscribedService,
    ) -> SubscribedService {
        let Some(&deadline) = self.deadlines.get(service) else { return subscribed };
        let mut source = subscribed.view;
        let (sender, view) = watch::channel(None);
        tokio::spawn(async move {
            let forward = async {
                let has_joined = |view: &Option<Arc<ServiceView>>| {
                    view.iter().flat_map(|view| &view.offers).any(|offer| offer.total > 0)
                };
                drop(timeout_at(deadline, source.wait_for(has_joined)).await);
                source.mark_changed();
                while source.changed().await.is_ok() {
                    sender.send_replace(source.borrow_and_update().clone());
                }
            };
            tokio::select! {
                () = forward => {}
                () = sender.closed() => {}
            }
        });
        SubscribedService { view, guard: subscribed.guard }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_backend_that_was_outside_waits_for_endpoints() {
        let mut backends = JoiningBackends::default();
        backends.set_outside(["joining.shop".parse().unwrap()].into());
        backends.set_outside(BTreeSet::new());
        for (name, wait) in [("unknown.shop", Duration::ZERO), ("joining.shop", JOIN_TIMEOUT)] {
            let name: ServiceName = name.parse().unwrap();
            let empty = ServiceView { name: name.clone(), offers: Vec::new() };
            let (sender, view) = watch::channel(Some(Arc::new(empty)));
            let began = Instant::now();
            let mut held =
                backends.hold(&name, SubscribedService { view, guard: Box::new(sender) });
            held.view.wait_for(Option::is_some).await.unwrap();
            assert_eq!(began.elapsed(), wait, "{name}");
        }
    }
}
