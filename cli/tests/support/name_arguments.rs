//! The arguments that take the name of something in a mesh. `cli/src/args/tests.rs` checks that
//! none is missing, and `tests/mesh` that each suggests the right name for a misspelled one.

use Argument::{Existing, New};

/// An argument that takes a name.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Argument {
    /// The name of something that must exist.
    Existing {
        /// A command line with a misspelled name in its place.
        misspelled: &'static str,
        /// The name that the command should suggest.
        meant: &'static str,
    },
    /// The name of something that is created or need not exist.
    New,
}

const fn existing(misspelled: &'static str, meant: &'static str) -> Argument {
    Existing { misspelled, meant }
}

/// The command, argument id and kind of each name argument. A test runs the command lines in order
/// against a cluster `iad` that is linked to `phx`, exports the service `orders.shop` and has a
/// credential for `ana`. Both clusters are in a federation.
pub(crate) static ARGUMENTS: &[(&str, &str, Argument)] = &[
    ("credential create", "name", New),
    ("credential revoke", "name", existing("credential revoke anna", "ana")),
    ("*", "context", existing("status --context iadd", "iad")),
    ("token create", "services", New),
    ("token create", "namespace", New),
    ("token create", "account", New),
    ("link create", "peer_context", existing("link create --peer-context phz", "phx")),
    ("link invite", "for_cluster", New),
    (
        "link accept",
        "merge_namespaces",
        existing("link accept {invitation} --merge-namespace shpo", "shop"),
    ),
    ("link show", "cluster", existing("link show phz", "phx")),
    ("link bench", "cluster", existing("link bench phz", "phx")),
    ("link pause", "cluster", existing("link pause phz", "phx")),
    ("link resume", "cluster", existing("link resume phz", "phx")),
    ("link set", "cluster", existing("link set phz --transit on", "phx")),
    ("link set", "merge", existing("link set phx --merge shpo", "shop")),
    ("link remove", "cluster", existing("link remove phz", "phx")),
    ("federation create", "name", New),
    ("federation create", "refuse", New),
    ("federation create", "merge", New),
    ("federation invite", "for_cluster", New),
    ("federation join", "refuse", New),
    ("federation join", "merge", New),
    ("federation set", "merge", existing("federation set --merge shpo", "shop")),
    ("federation label", "cluster", existing("federation label phz env=prod", "phx")),
    ("federation promote", "cluster", existing("federation promote phz", "phx")),
    ("federation demote", "cluster", existing("federation demote phz", "phx")),
    ("federation accept", "cluster", existing("federation accept phz", "phx")),
    ("federation refuse", "cluster", existing("federation refuse phz", "phx")),
    ("federation remove", "cluster", existing("federation remove phz", "phx")),
    ("revoke", "identity", existing("revoke shop/oders", "shop/orders")),
    ("reinstate", "subject", existing("reinstate shop/oder", "/ns/shop/sa/oders\"")),
    ("export", "service", existing("export orders.shpo", "orders.shop")),
    ("export", "to", existing("export orders.shop --to phx,phz", "phx")),
    ("unexport", "service", existing("unexport orders.shpo", "orders.shop")),
    ("unexport", "from", existing("unexport orders.shop --from phy", "phx")),
    ("evacuate", "cluster", existing("evacuate --cluster phz", "phx")),
    ("evacuate", "zone", existing("evacuate --zone AD-l", "AD-1")),
    ("get", "kind", existing("get servcie", "Service")),
    ("get", "name", existing("get service orders.shpo", "orders.shop")),
    ("delete", "kind", existing("delete exprot orders.shop", "Export")),
    ("delete", "name", existing("delete export orders.shpo", "orders.shop")),
    ("apply", "prune", New),
    ("diff", "prune", New),
    ("history", "selector", existing("history servcie", "Service")),
    ("undo", "change", existing("undo exprot/orders.shop", "Export")),
    ("undo", "name", existing("undo export orders.shpo", "orders.shop")),
    ("explain", "kind", existing("explain servcie", "Service")),
    (
        "policy test",
        "from",
        existing("policy test --from shop/oders --to orders.shop:80", "shop/orders"),
    ),
    (
        "policy test",
        "to",
        existing("policy test --from shop/orders --to orders.shpo:80", "orders.shop"),
    ),
    ("services", "name", existing("services orders.shpo", "orders.shop")),
    ("services", "namespace", existing("services --namespace shpo", "shop")),
    ("services", "region", existing("services --region us-ashbrun-1", "us-ashburn-1")),
    ("services", "zone", existing("services --zone AD-l", "AD-1")),
    ("services", "cluster", existing("services --cluster phz", "phx")),
    ("services", "after", New),
    ("services show", "name", existing("services show orders.shpo", "orders.shop")),
    ("resolve", "name", existing("resolve orders.shpo", "orders.shop")),
    ("stat", "service", existing("stat orders.shpo", "orders.shop")),
    ("stat", "namespace", existing("stat --namespace shpo", "shop")),
    ("stat", "cluster", existing("stat --cluster phz", "phx")),
    ("top", "namespace", existing("top --count 1 --namespace shpo", "shop")),
    ("top", "cluster", existing("top --count 1 --cluster phz", "phx")),
    ("egress list", "namespace", existing("egress list --namespace shpo", "shop")),
    ("egress propose", "namespace", existing("egress propose --namespace shpo", "shop")),
    ("edges", "service", existing("edges orders.shpo", "orders.shop")),
    ("edges", "namespace", existing("edges --namespace shpo", "shop")),
    ("edges", "cluster", existing("edges --cluster phz", "phx")),
    ("tap", "service", existing("tap orders.shpo --duration 1ms", "orders.shop")),
    ("tap", "from", New),
    ("trace-path", "from", existing("trace-path oders.shop orders.shop", "orders.shop")),
    ("trace-path", "to", existing("trace-path orders.shop orders.shpo", "orders.shop")),
    ("log-level", "processes", existing("log-level orders.shpo debug", "orders.shop")),
];
