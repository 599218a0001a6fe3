//! What to do about a broken link that the federation made. Linking again does not apply to it.

use causeway_api::CheckResult;
use causeway_catalog::{FederationMember, FederationRecord};
use causeway_gateway_state::link_health::LinkDialFault;
use causeway_model::ClusterName;

/// Replaces or extends the fix of the link with `peer`.
pub(super) fn apply(
    check: &mut CheckResult,
    federation: &FederationRecord,
    peer: &ClusterName,
    is_restored: bool,
    fault: LinkDialFault,
) {
    let Some(own) = federation.own_member() else { return };
    let Some(peer) = federation.roster.named(peer).next() else { return };
    let name = &peer.cluster.name;
    let takeover = takeover(federation, peer);
    let reconnect = reconnect(federation, own, peer);
    let mut lost_promotion = None;
    if is_restored && !is_only_admitter(federation, own) {
        lost_promotion = Some(repeat_promotion(own, peer));
    }
    let mut sentences = Vec::new();
    match fault {
        LinkDialFault::ForeignCluster | LinkDialFault::NotLinked | LinkDialFault::UntrustedRoot => {
            sentences.push(format!("see `causeway federation list` in {name}"));
            if replaces_a_member(federation, own) {
                sentences.push(format!(
                    "If it lists this cluster as key-changed, run `causeway federation accept {}` \
                     in {name}",
                    own.cluster.name
                ));
            }
            let labels = peer.labels.as_map().iter();
            let labels: String = labels.map(|(key, to)| format!(" --label {key}={to}")).collect();
            sentences.push(format!(
                "If {name} is in no federation, run {}`causeway federation remove {name}` and \
                 `causeway federation invite --for {name}{labels}` in an admitter, and `causeway \
                 federation join -` in {name}",
                takeover.map(|step| format!("{step}, ")).unwrap_or_default()
            ));
            sentences.push(
                "If no member lists this cluster, it was removed: run `causeway federation leave`"
                    .to_owned(),
            );
            sentences.extend(lost_promotion);
            sentences.push(format!("Otherwise, run {reconnect}"));
        }
        LinkDialFault::Unknown | LinkDialFault::Unresolved => {
            sentences.extend(check.fix.take());
            sentences.extend(lost_promotion);
            sentences.push(format!("If {name} has other addresses now, run {reconnect}"));
            sentences
                .extend(takeover.map(|step| format!("If {name} is lost permanently, run {step}")));
        }
        _ => return,
    }
    check.fix = Some(sentences.join(". "));
}

fn is_only_admitter(federation: &FederationRecord, member: &FederationMember) -> bool {
    let admitters = federation.roster.members().filter(|member| member.is_admitter());
    admitters.map(|admitter| admitter.id).eq([member.id])
}

/// Whether an earlier member had the name of `own` with another key.
fn replaces_a_member(federation: &FederationRecord, own: &FederationMember) -> bool {
    let mut all = federation.roster.all_members();
    all.any(|other| other.cluster.name == own.cluster.name && other.id.key != own.id.key)
}

/// The step that replaces `lost`, if it is the only admitter. All members suggest the same one.
fn takeover(federation: &FederationRecord, lost: &FederationMember) -> Option<String> {
    let others = federation.roster.members().filter(|member| member.id != lost.id);
    let successor = others.map(|member| &member.cluster.name).min()?;
    is_only_admitter(federation, lost).then(|| {
        format!("`causeway federation promote {successor} --takeover` in every remaining member")
    })
}

/// The steps that update roots and addresses. A cluster cannot use its own invitation.
fn reconnect(
    federation: &FederationRecord,
    own: &FederationMember,
    peer: &FederationMember,
) -> String {
    let member = &if is_only_admitter(federation, own) { peer } else { own }.cluster.name;
    format!(
        "`causeway federation invite --for {member}` in an admitter, and `causeway federation join \
         - --reconnect` in {member}"
    )
}

/// The steps for a cluster that has become the only admitter after its backup.
fn repeat_promotion(own: &FederationMember, peer: &FederationMember) -> String {
    let own = &own.cluster.name;
    let peer = &peer.cluster.name;
    format!(
        "If {peer} lists this cluster as the only admitter, run `causeway federation promote {own} \
         --takeover` and `causeway federation invite --for {peer}` in {own}, and `causeway \
         federation join - --reconnect` in {peer}"
    )
}
