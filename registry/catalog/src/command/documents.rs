//! The commands that set and remove documents.

use crate::document_kinds::with_document_kinds;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

macro_rules! commands {
    ($($kind:ident by $name:ident {
        $(#[$set_doc:meta])* $set:ident($field:ident), $(#[$remove_doc:meta])* $remove:ident,
    } event $event:tt storage $storage:tt;)*) => {$(
        $(#[$set_doc])*
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        pub struct $set {
            /// The document's name.
            pub name: causeway_model::$name,
            /// Its spec.
            pub $field: Arc<causeway_model::$kind>,
        }

        $(#[$remove_doc])*
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        pub struct $remove {
            /// The document's name.
            pub name: causeway_model::$name,
        }
    )*};
}

with_document_kinds!(commands);
