//! Declares the metrics of a component.

/// Declares a struct of metrics, with `Default` and `register`. Clones share their values.
///
/// A field's name is the metric's name after the prefix, so renaming a field renames the metric.
/// Its doc comment is the help text. A type without a default needs `= VALUE`.
///
/// ```
/// use prometheus_client::metrics::{counter::Counter, histogram::Histogram};
///
/// causeway_runtime::metric_set! {
///     /// The metrics of a cache.
///     struct CacheMetrics in "cache" {
///         /// Lookups that found
///         /// an entry.
///         hits: Counter,
///         /// Duration of a lookup.
///         seconds: Histogram = Histogram::new([0.1, 1.0]),
///     }
/// }
///
/// let all = causeway_runtime::Metrics::new();
/// all.registry(|registry| CacheMetrics::default().register(registry));
/// assert!(all.encode().contains("# HELP causeway_cache_hits Lookups that found an entry.\n"));
/// ```
#[macro_export]
macro_rules! metric_set {
    (
        $(#[$attribute:meta])*
        $vis:vis struct $name:ident $(in $prefix:literal)? {
            $($(#[doc = $help:literal])+ $field_vis:vis $field:ident: $kind:ty $(= $value:expr)?,)*
        }
    ) => {
        $(#[$attribute])*
        #[derive(Clone, Debug)]
        $vis struct $name {
            $($(#[doc = $help])+ $field_vis $field: $kind,)*
        }

        impl Default for $name {
            fn default() -> Self {
                Self { $($field: $crate::metric_set!(@value $($value)?),)* }
            }
        }

        impl $name {
            /// Adds the metrics to `registry`.
            $vis fn register(&self, registry: &mut ::prometheus_client::registry::Registry) {
                $(let registry = registry.sub_registry_with_prefix($prefix);)?
                $(
                    // the registry adds the full stop
                    let help = concat!($($help),+).trim().trim_end_matches('.');
                    registry.register(stringify!($field), help, self.$field.clone());
                )*
            }
        }
    };
    (@value) => { Default::default() };
    (@value $value:expr) => { $value };
}
