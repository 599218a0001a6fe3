//! Finds the pods behind EndpointSlices that only list addresses.

use super::PodUid;
use crate::object_key::ObjectKey;
use causeway_model::inventory::PlatformInstance;
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;

/// A namespace and an address in it. A Service can only be served by pods of its namespace.
type PodAddress = (String, IpAddr);

/// The slices that have endpoints without a reference, and the addresses of pods with sidecars.
#[derive(Debug, Default)]
pub(super) struct ManualSlices {
    slices: BTreeMap<ObjectKey, EndpointSlice>,
    pods: HashMap<PodAddress, PodUid>,
    addresses: HashMap<PodUid, Vec<PodAddress>>,
}

impl ManualSlices {
    /// Returns `slice` with references to the pods at its addresses.
    pub(super) fn resolve<'a>(&mut self, slice: &'a EndpointSlice) -> Cow<'a, EndpointSlice> {
        let key = ObjectKey::of(&slice.metadata);
        if slice.endpoints.iter().all(|endpoint| endpoint.target_ref.is_some()) {
            self.remove(&key);
            return Cow::Borrowed(slice);
        }
        let mut resolved = slice.clone();
        for endpoint in resolved.endpoints.iter_mut().filter(|one| one.target_ref.is_none()) {
            let ip = endpoint.addresses.first().and_then(|ip| ip.parse().ok());
            let pod = ip.and_then(|ip| self.pods.get(&(key.namespace.to_string(), ip)));
            endpoint.target_ref = pod.map(|uid| ObjectReference {
                kind: Some("Pod".to_owned()),
                uid: Some(uid.to_string()),
                ..ObjectReference::default()
            });
        }
        self.slices.insert(key, slice.clone());
        Cow::Owned(resolved)
    }

    pub(super) fn remove(&mut self, key: &ObjectKey) {
        self.slices.remove(key);
    }

    /// Records the addresses of a pod. Returns the slices that must be resolved again.
    pub(super) fn set_pod(
        &mut self,
        uid: &PodUid,
        pod: Option<&PlatformInstance>,
    ) -> Vec<EndpointSlice> {
        let now = pod
            .iter()
            .flat_map(|pod| pod.addresses.iter().map(|ip| (pod.namespace.to_string(), *ip)));
        let now: Vec<PodAddress> = now.collect();
        let before = match now.is_empty() {
            true => self.addresses.remove(uid),
            false => self.addresses.insert(uid.clone(), now.clone()),
        };
        let before = before.unwrap_or_default();
        if now == before {
            return Vec::new();
        }
        let Some((namespace, _)) = now.first().or(before.first()) else {
            return Vec::new();
        };
        for address in &before {
            if self.pods.get(address) == Some(uid) {
                self.pods.remove(address);
            }
        }
        self.pods.extend(now.iter().map(|address| (address.clone(), uid.clone())));
        ObjectKey::in_namespace(&self.slices, namespace).map(|(_, slice)| slice.clone()).collect()
    }
}
