//! Change events for catalog watchers.

use crate::document_kinds::with_document_kinds;
use causeway_model::{ClusterName, ServiceName};
use serde::{Deserialize, Serialize};

macro_rules! event {
    ($($kind:ident by $name:ident $commands:tt event($event:ident) storage $storage:tt;)*) => {
        /// Identifies something that changed. Watchers read the new value from the catalog, whose
        /// revision is at least the event's.
        #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub enum CatalogEvent {
            /// The cluster's facts or CA.
            ClusterChanged,
            /// The list of the cluster's own gateways.
            GatewaysChanged,
            /// A service was created, or its ports or identities changed.
            ServiceChanged(ServiceName),
            /// A service was removed.
            ServiceRemoved(ServiceName),
            /// An export was created, removed or retargeted.
            ExportChanged(ServiceName),
            /// A link was created or changed.
            LinkChanged(ClusterName),
            /// A link was removed.
            LinkRemoved(ClusterName),
            /// Tokens or invites were created, used, revoked or purged.
            TokensChanged,
            /// Keys for connection IDs or probes were added or dropped.
            KeysChanged,
            /// Virtual addresses were allocated.
            VipsAllocated,
            $(
                /// A document of this kind was created, changed or removed.
                $event(causeway_model::$name),
            )*
        }
    };
}

with_document_kinds!(event);
