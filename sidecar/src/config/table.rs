//! Declares each setting of a table once.

/// Defines a struct, its `Default`, and `read_keys`, which reads each field from the key of the
/// same name with hyphens.
macro_rules! settings_table {
    (
        $(#[$doc:meta])*
        pub struct $name:ident {
            $($(#[$field_doc:meta])* pub $field:ident: $type:ty = $default:expr,)*
        }
    ) => {
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
        #[serde(rename_all = "kebab-case")]
        pub struct $name {
            $($(#[$field_doc])* pub $field: $type,)*
        }

        impl Default for $name {
            fn default() -> Self {
                Self { $($field: $default,)* }
            }
        }

        impl $name {
            fn read_keys(section: &ConfigSection) -> Self {
                Self { $($field: section.or(&stringify!($field).replace('_', "-"), $default),)* }
            }
        }
    };
}

pub(super) use settings_table;
