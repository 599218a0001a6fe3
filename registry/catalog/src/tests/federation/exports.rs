//! Which members an export reaches.

use super::*;

const WEB: &str = "web.shop";

fn selected(selector: &str, names: &[&str]) -> ExportTo {
    ExportTo::new(names.iter().map(|name| parsed(name)).collect(), Some(parsed(selector)))
}

fn reached(r: &Replica) -> String {
    let domains = r.catalog.export_domains(&parsed(WEB));
    Vec::from_iter(domains.iter().map(|domain| domain.as_str().trim_end_matches(".mesh"))).join(" ")
}

/// Has a pairwise link with `phx`, and exports a service.
fn exporting(to: ExportTo) -> Replica {
    let mut r = Replica::new();
    r.ok(link(None, facts("phx", 77)));
    r.ok(define(WEB, "80/http"));
    r.ok(export(WEB, 1, to));
    r
}

fn federate(r: &mut Replica) {
    r.ok(enter());
    for (n, labels) in [(2, "env=prod"), (3, "env=dev")] {
        r.ok(join(r, StatementCause::Local, id(n), n));
        decide(r, id(n), RosterChange::Relabel(parsed(labels)));
    }
}

#[test]
fn an_export_widens_only_if_it_was_previewed_and_shared() {
    for (to, before, after) in [
        (ExportTo::All, "phx", "c2 c3 phx"),
        (clusters(&["phx"]), "phx", "phx"),
        (clusters(&["phx", "c3"]), "phx", "c3 phx"),
        (selected("env!=dev", &[]), "", "c2"),
        (selected("env=prod", &["c3", "phx"]), "phx", "c2 c3 phx"),
    ] {
        let mut r = exporting(to.clone());
        let widening = usize::from(before != after);
        assert_eq!((&*reached(&r), r.catalog.widening_exports().count()), (before, widening));
        federate(&mut r);
        assert_eq!(reached(&r), before, "{to}");
        r.ok(unexport(WEB, None));
        r.ok(export(WEB, 2, to));
        r.ok(ShareExports { services: Some([parsed("other.shop")].into()) });
        assert_eq!((&*reached(&r), r.catalog.held_exports().count()), (before, widening));
        let (_, events) = r.effect(ShareExports { services: None });
        assert_eq!(events, [CatalogEvent::ExportChanged(parsed(WEB))]);
        assert_eq!((&*reached(&r), r.catalog.held_exports().count()), (after, 0));
    }
}

#[test]
fn a_new_target_does_not_release_the_held_ones() {
    let mut r = exporting(clusters(&["c2"]));
    federate(&mut r);
    r.ok(export(WEB, 1, clusters(&["c3"])));
    assert_eq!(reached(&r), "c3");
}

#[test]
fn an_export_follows_labels_and_cannot_be_withdrawn_from_a_selected_cluster() {
    let mut r = exporting(ExportTo::All);
    federate(&mut r);
    r.ok(export(WEB, 1, selected("env=prod", &["c2", "phx"])));
    assert!(r.refuse(unexport(WEB, Some(&["c2"]))).to_string().contains("by its labels"));
    r.ok(unexport(WEB, Some(&["phx"])));
    assert_eq!(reached(&r), "c2");
    decide(&mut r, id(3), RosterChange::Relabel(parsed("env=prod")));
    assert_eq!(reached(&r), "c2 c3");
    assert_eq!(
        r.refuse(export(WEB, 1, selected("env", &["iad"]))).reason().as_str(),
        "export-to-self"
    );
}
