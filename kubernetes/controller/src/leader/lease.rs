//! Leader election among the controllers, using a Kubernetes Lease.

use crate::install_scope::InstallScope;
use k8s_openapi::api::coordination::v1::{Lease as Object, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use k8s_openapi::jiff::Timestamp;
use kube::api::PostParams;
use kube::{Api, Client};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// After this time without a renewal another controller takes over.
const LEASE_DURATION: Duration = Duration::from_secs(15);
/// How often the holder renews the Lease and the others poll it.
const RENEW_INTERVAL: Duration = Duration::from_secs(3);
/// The holder steps down after this long without a renewal, before another can take over.
const RENEW_DEADLINE: Duration = Duration::from_secs(10);

/// The Lease `PREFIX-controller`.
pub(crate) struct LeaderLease {
    client: Client,
    install: InstallScope,
    api: Api<Object>,
    /// The last observed renewal and the local time it was seen, so that clock skew does not
    /// matter.
    seen: Option<(LeaseSpec, Instant)>,
}

impl LeaderLease {
    pub(crate) fn new(client: &Client, install: &InstallScope) -> Self {
        Self {
            client: client.clone(),
            install: install.clone(),
            api: install.api(client),
            seen: None,
        }
    }

    /// Waits until this controller holds the Lease.
    pub(crate) async fn acquire(&mut self) {
        loop {
            match self.try_hold().await {
                Ok(true) => return,
                Ok(false) => {}
                Err(error) => {
                    tracing::debug!(%error, "cannot acquire the Lease")
                }
            }
            sleep(RENEW_INTERVAL).await;
        }
    }

    /// Renews the Lease until it is lost or the renew deadline passes.
    pub(crate) async fn hold(&mut self) {
        let mut renewed = Instant::now();
        while renewed.elapsed() < RENEW_DEADLINE {
            sleep(RENEW_INTERVAL).await;
            match timeout(RENEW_INTERVAL, self.try_hold()).await {
                Ok(Ok(true)) => renewed = Instant::now(),
                Ok(Ok(false)) => return,
                Ok(Err(error)) => {
                    tracing::debug!(%error, "cannot renew the Lease")
                }
                Err(_) => tracing::debug!("renewing the Lease timed out"),
            }
        }
    }

    /// Releases the Lease, so that another controller need not wait for it to expire.
    pub(crate) async fn release(&self) {
        self.release_if(|holder| holder == self.install.pod).await;
    }

    /// Releases the Lease if the pod that holds it `has_stopped`.
    pub(crate) async fn release_if(&self, has_stopped: impl FnOnce(&str) -> bool) {
        let name = self.install.object_name("controller");
        let lease = self.api.get_opt(&name).await.inspect_err(|error| {
            tracing::debug!(%error, "cannot release the Lease");
        });
        let Ok(Some(mut lease)) = lease else { return };
        let spec = lease.spec.get_or_insert_default();
        if spec.holder_identity.as_deref().is_some_and(has_stopped) {
            spec.holder_identity = None;
            // On failure the Lease expires by itself.
            if let Err(error) = self.api.replace(&name, &PostParams::default(), &lease).await {
                tracing::debug!(%error, "cannot release the Lease");
            }
        }
    }

    /// Tries to acquire or renew the Lease. Returns whether this controller holds it.
    async fn try_hold(&mut self) -> kube::Result<bool> {
        let name = self.install.object_name("controller");
        let stored = match self.api.get_opt(&name).await? {
            None => {
                let metadata = self.install.owned_metadata(&self.client, name).await?;
                let lease = Object { metadata, spec: Some(self.spec(None)) };
                self.api.create(&PostParams::default(), &lease).await
            }
            Some(lease) => {
                let spec = lease.spec.clone().unwrap_or_default();
                if !self.can_acquire(&spec) {
                    return Ok(false);
                }
                let lease = Object { spec: Some(self.spec(Some(&spec))), ..lease };
                self.api.replace(&name, &PostParams::default(), &lease).await
            }
        };
        match stored {
            Ok(_) => Ok(true),
            // Another controller won the race.
            Err(kube::Error::Api(status)) if status.code == 409 => Ok(false),
            Err(error) => Err(error),
        }
    }

    fn can_acquire(&mut self, spec: &LeaseSpec) -> bool {
        match &spec.holder_identity {
            None => return true,
            Some(holder) if *holder == self.install.pod || holder.is_empty() => return true,
            Some(_) => {}
        }
        match &self.seen {
            Some((seen, at)) if seen == spec => at.elapsed() > LEASE_DURATION,
            _ => {
                self.seen = Some((spec.clone(), Instant::now()));
                false
            }
        }
    }

    fn spec(&self, before: Option<&LeaseSpec>) -> LeaseSpec {
        let now = MicroTime(Timestamp::now());
        let same =
            before.filter(|before| before.holder_identity.as_ref() == Some(&self.install.pod));
        let transitions = before.and_then(|before| before.lease_transitions).unwrap_or_default();
        LeaseSpec {
            holder_identity: Some(self.install.pod.clone()),
            lease_duration_seconds: i32::try_from(LEASE_DURATION.as_secs()).ok(),
            acquire_time: same
                .and_then(|same| same.acquire_time.clone())
                .or_else(|| Some(now.clone())),
            renew_time: Some(now),
            lease_transitions: Some(if same.is_some() { transitions } else { transitions + 1 }),
            ..LeaseSpec::default()
        }
    }
}
