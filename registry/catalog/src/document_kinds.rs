//! The table of the document kinds that the catalog stores unchanged, by name. Their commands,
//! preconditions, events and handlers are generated from it.

/// Passes the table to the macro `$generate`. Append new kinds: the order is part of the log
/// format.
///
/// A row starts with the types of the spec and its name, both from `causeway_model`. `storage` has
/// the field of `Catalog`, the `CatalogLimit`, and the `CommandRefusal` for an unknown name. It may
/// end with a method that runs before each change, to check further limits and update indexes.
macro_rules! with_document_kinds {
    ($generate:ident) => {
        $generate! {
            AccessPolicy by PolicyName {
                /// Creates or replaces an access policy. The service need not exist yet, so it can
                /// be protected before it is first served.
                SetAccessPolicy(policy),
                /// Removes an access policy. A service with no enforced policy left is open to
                /// every client that can reach it.
                RemoveAccessPolicy,
            }
            event(AccessChanged)
            storage(access, AccessPolicies, AccessPolicyUnknown, index_policy);

            Route by RouteName {
                /// Creates or replaces a route. The services it refers to need not exist yet.
                SetRoute(route),
                /// Removes a route. A service with no routes receives requests unmodified.
                RemoveRoute,
            }
            event(RouteChanged)
            storage(routes, Routes, RouteUnknown, index_route);

            Attestor by Label {
                /// Creates or replaces an attestor. Workloads that already joined are unaffected.
                SetAttestor(attestor),
                /// Removes an attestor. Workloads that already joined are unaffected.
                RemoveAttestor,
            }
            event(AttestorChanged)
            storage(attestors, Attestors, AttestorUnknown);

            EgressPolicy by PolicyName {
                /// Creates or replaces an egress policy.
                SetEgressPolicy(policy),
                /// Removes an egress policy.
                RemoveEgressPolicy,
            }
            event(EgressChanged)
            storage(egress, EgressPolicies, EgressPolicyUnknown, index_egress);
        }
    };
}
pub(crate) use with_document_kinds;
