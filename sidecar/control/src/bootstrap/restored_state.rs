//! What the state directory held at startup, and what remains of it in a new incarnation.

use crate::state_dir::{SavedLookups, StateSnapshot};
use crate::store::{
    ConfigStore, GatewayOrigin, IncarnationError, Succession, Versioned, revision_of_keys,
};
use causeway_model::{Revision, Version};
use causeway_wire::control::{Attached, Keys};
use std::sync::Arc;

/// The saved state. It stays in use until gateways replace it.
#[derive(Debug, Default)]
pub(crate) struct RestoredState {
    pub(crate) store: ConfigStore,
    pub(crate) lookups: SavedLookups,
}

impl From<StateSnapshot> for RestoredState {
    fn from(snapshot: StateSnapshot) -> Self {
        let (store, lookups) = snapshot.into_store();
        Self { store, lookups }
    }
}

impl RestoredState {
    /// Takes the incarnation, keys and gateways from the gateway that the sidecar has attached to.
    pub(crate) fn attach(
        &mut self,
        origin: &GatewayOrigin,
        attached: &Attached,
    ) -> Result<(), IncarnationError> {
        let succession = self.store.incarnations.attach(origin, &attached.gateways)?;
        let incarnation = self.store.incarnations.current();
        if succession == Succession::New {
            tracing::info!(
                %incarnation, gateway = %origin.node,
                "the registry has a new incarnation, discarding the saved configuration"
            );
        }
        if succession != Succession::Same {
            self.store.discard_permissions();
            // virtual addresses stay, because the application may still use them
            self.lookups.services.clear();
        }
        let version = |revision| Version { incarnation, revision };
        let Attached { cid_keys, probe_key, gateways, .. } = attached.clone();
        let keys = Keys { cid_keys, probe_key };
        self.store.keys = Versioned::new(version(revision_of_keys(&keys)), Some(keys));
        self.store.gateways = Versioned::new(version(Revision::default()), Arc::new(gateways));
        Ok(())
    }
}
