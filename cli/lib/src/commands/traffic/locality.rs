//! Tables of the calls and bytes that cross zones and regions.

use super::cells::{scaled, share};
use crate::output::{Palette, TextTable, optional};
use causeway_api::locality::{LocalityResponse, NamespaceBytes, SpillStats, TransferStats};

/// The title of [`spills`].
pub(in crate::commands) const SPILLS_TITLE: &str = "Calls that left their zone or region";

/// All tables that have rows.
pub(in crate::commands) fn report(traffic: &LocalityResponse, palette: Palette) -> String {
    let sections = [
        (SPILLS_TITLE, spills(&traffic.spills)),
        ("Bytes sent by each namespace, with all headers", namespaces(&traffic.namespaces)),
        ("The same bytes by caller and server", transfers(&traffic.transfers)),
    ];
    let filled = sections.iter().filter(|(_, table)| !table.is_empty());
    let parts: Vec<_> =
        filled.map(|(title, table)| format!("{title}:\n{}", table.paint(palette))).collect();
    if parts.is_empty() {
        return "No traffic between zones or regions was reported.".to_owned();
    }
    parts.join("\n\n")
}

/// One row per service, destination and reason.
pub(in crate::commands) fn spills(spills: &[SpillStats]) -> TextTable {
    let mut table = TextTable::new(["LEFT", "REASON", "CALLS", "SHARE", "SERVICE", "TO"]);
    for SpillStats { service, cluster, boundary, reason, calls, ratio } in spills {
        table.row([boundary, reason, calls, &share(*ratio), service, cluster]);
    }
    table
}

fn namespaces(namespaces: &[NamespaceBytes]) -> TextTable {
    let mut table = TextTable::new(["NAMESPACE", "CROSS-ZONE", "CROSS-REGION"]);
    for sent in namespaces {
        table.add([
            optional(sent.namespace.as_ref()),
            bytes(sent.cross_zone_bytes),
            bytes(sent.cross_region_bytes),
        ]);
    }
    table
}

fn transfers(transfers: &[TransferStats]) -> TextTable {
    let mut table = TextTable::new(["CALLER", "FROM", "SERVER", "TO", "SENT", "RECEIVED"]);
    for transfer in transfers {
        let parties = [&transfer.caller, &transfer.server].into_iter().flat_map(|party| {
            [optional(party.namespace.as_ref()), format!("{}/{}", party.region, party.zone)]
        });
        table.add(parties.chain([transfer.bytes_to_server, transfer.bytes_to_client].map(bytes)));
    }
    table
}

fn bytes(count: u64) -> String {
    scaled(count as f64, "B")
}
