//! The admitter's side of an admission.

use super::profile;
use super::recording::{commit, record_own, record_received};
use super::signing::{MemberSigner, is_authentic};
use crate::LinkError;
use crate::denials::pre_restore_denials;
use crate::pairing::wait_for_invite;
use crate::timeouts::WRITE_TIMEOUT;
use causeway_catalog::{
    AdmissionTerms, CommandRefusal, FederationRecord, InviteId, InviteState, RecordStatements,
    Roster, RosterChange, StatementCause, StatementError,
};
use causeway_gateway_state::{ClusterReplica, GatewayState, refusal};
use causeway_model::{ClusterLabels, ReasonCode};
use causeway_runtime::clock::unix_now;
use causeway_transport::{Connection, FrameError, FrameWriter, SendStream, close, exporter};
use causeway_wire::CloseCode;
use causeway_wire::federation::{JoinFederation, StatementBatch, batch_len};
use causeway_wire::join_token::{EXPORTER_LABEL, token_id_text, verify_join_proof};
use causeway_wire::link::LinkMessage;
use tokio::time::timeout;

/// Answers `request` and closes the connection.
pub(crate) async fn serve(
    state: &GatewayState,
    connection: &Connection,
    send: SendStream,
    request: &JoinFederation,
) {
    let token = token_id_text(&request.token);
    let remote = connection.remote_address();
    let outcome = match verify(&state.replica, connection, request).await {
        Ok(()) => admit(&state.replica, request).await,
        Err(error) => Err(error),
    };
    // A large roster needs more acknowledgments than an unknown source may send.
    let _admitted = outcome.is_ok().then(|| state.forwarder.admit_control(remote));
    let (reply, code) = match outcome {
        Ok(reply) => (reply, CloseCode::Done),
        Err(error) => {
            let reason = error.reason();
            let error = explain(&error);
            tracing::warn!(
                %remote, token, reason = reason.as_str(),
                "federation token refused: {error}"
            );
            (vec![refusal(0, reason, error).into()], CloseCode::TokenRefused)
        }
    };
    // If the reply is lost, the other cluster reports that and can ask again.
    let result = timeout(WRITE_TIMEOUT, send_all(send, &reply)).await;
    tracing::debug!(?code, ?result, "answered a request to join the federation");
    close(connection, code, "");
}

/// The catalog's messages about invitations assume a pairwise link.
fn explain(error: &LinkError) -> String {
    let problem = match error.reason() {
        ReasonCode::InviteUsed => "has no uses left",
        ReasonCode::InviteRevoked => {
            "was revoked, by an operator or because a member that used it was removed"
        }
        ReasonCode::InviteForAnother => "is for another cluster",
        ReasonCode::NotAdmitter => {
            return "it is no longer an admitter: get an invitation from one that is".to_owned();
        }
        ReasonCode::InviteExpired => "has expired, by the admitter's clock",
        _ => return error.to_string(),
    };
    format!("the invitation {problem}: create a new one there with `causeway federation invite`")
}

fn messages(roster: &Roster) -> Vec<LinkMessage> {
    let mut pending: Vec<_> = roster.log().iter().cloned().collect();
    let mut messages = Vec::new();
    loop {
        let count = batch_len(&pending);
        messages.push(StatementBatch { statements: pending.drain(..count).collect() }.into());
        if count == 0 {
            return messages;
        }
    }
}

async fn send_all(send: SendStream, messages: &[LinkMessage]) -> Result<(), FrameError> {
    let mut writer = FrameWriter::new(send);
    for message in messages {
        writer.send(message).await?;
    }
    writer.finish()?;
    let _ = writer.get_mut().stopped().await;
    Ok(())
}

/// Checks that the sender has the token, before it learns anything else.
async fn verify(
    replica: &ClusterReplica,
    connection: &Connection,
    request: &JoinFederation,
) -> Result<(), LinkError> {
    let invite = wait_for_invite(replica, InviteId(request.token)).await;
    let is_proven = || {
        let invite = invite.filter(|invite| invite.federation.is_some())?;
        let verifier = replica
            .seal_keys()
            .inspect_err(|error| {
                tracing::debug!(%error, "cannot check the token");
            })
            .ok()?
            .mask_verifier(&request.token, invite.verifier.0);
        let key = exporter(connection, EXPORTER_LABEL, &[])
            .inspect_err(|error| {
                tracing::debug!(%error, "cannot check the token");
            })
            .ok()?;
        verify_join_proof(&verifier, &key, &request.profile.id.0, &request.proof).then_some(())
    };
    is_proven().ok_or(LinkError::FederationTokenRefused)
}

/// Admits the sender, unless it only wants a preview or was admitted earlier. Returns the reply.
async fn admit(
    replica: &ClusterReplica,
    request: &JoinFederation,
) -> Result<Vec<LinkMessage>, LinkError> {
    let invite = InviteId(request.token);
    let content = &request.profile.content;
    let cluster = match content.profile() {
        Some(joining) if is_authentic(&request.profile) => &joining.cluster,
        _ => return Err(CommandRefusal::from(StatementError::Invalid).into()),
    };
    profile::publish(replica).await?;
    let catalog = replica.registry.current().await?;
    let FederationRecord { roster, own, .. } = catalog.require_federation()?;
    let known = roster.member(&content.signer);
    if known.is_some_and(|member| member.is_current() && member.invite == Some(invite.0))
        && catalog.invite(invite).is_some_and(|record| record.state != InviteState::Revoked)
    {
        return Ok(messages(roster));
    }
    let by = format!("cluster {} with invite {invite}", cluster.name);
    if let Some(member) = known.filter(|member| member.invite != Some(invite.0) && !request.preview)
    {
        catalog.check_member_invitation(invite, &member.cluster.name, unix_now())?;
        let link = catalog.link(&member.cluster.name).filter(|link| link.peer == member.cluster);
        let denials = link.map(|link| LinkMessage::from(pre_restore_denials(&catalog, link)));
        let roster = reconnect(replica, &by, request).await?;
        return Ok(denials.into_iter().chain(messages(&roster)).collect());
    }
    let terms = catalog.check_member_admission(invite, cluster, unix_now())?;
    let labels = labels(terms, &request.labels)?;
    if request.preview {
        return Ok(messages(roster));
    }
    let signer = MemberSigner::of(replica)?;
    let decide = |change| {
        let draft = roster.draft_change(*own, unix_now(), content.signer, change);
        signer.sign(draft.map_err(CommandRefusal::from)?)
    };
    let admission = RosterChange::Admit { cluster: cluster.clone(), labels, invite: invite.0 };
    let mut statements = vec![decide(admission)?, request.profile.clone()];
    if terms.admitter {
        statements.push(decide(RosterChange::Promote)?);
    }
    record_own(replica, &by, StatementCause::Invite(invite), statements).await?;
    tracing::info!(cluster = %cluster.name, token = %invite, "admitted a member to the federation");
    let catalog = replica.registry.current().await?;
    Ok(messages(&catalog.require_federation()?.roster))
}

/// Takes the profile of a member whose links are down, which uses up the invitation once.
async fn reconnect(
    replica: &ClusterReplica,
    by: &str,
    request: &JoinFederation,
) -> Result<Roster, LinkError> {
    let profile = MemberSigner::of(replica)?.prepare(request.profile.clone());
    record_received(replica, by, &[profile]).await?;
    let cause = StatementCause::Invite(InviteId(request.token));
    commit(replica, by, RecordStatements::new(Vec::new(), cause)).await?;
    Ok(replica.registry.current().await?.require_federation()?.roster.clone())
}

/// The invitation's labels, with those that it lets the member choose.
fn labels(terms: &AdmissionTerms, asked: &ClusterLabels) -> Result<ClusterLabels, CommandRefusal> {
    let conflict = |cause| CommandRefusal::MembershipConflict { cause };
    let mut labels = terms.labels.as_map().clone();
    for (key, value) in asked.as_map() {
        if labels.get(key) != Some(value) && !terms.own_labels.contains(key) {
            return Err(conflict(format!(
                "the invitation does not allow the label {key}={value}; join without it, or ask \
                 for an invitation that allows it"
            )));
        }
        labels.insert(key.clone(), value.clone());
    }
    ClusterLabels::try_from(labels).map_err(|error| conflict(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_chooses_only_the_labels_that_its_invitation_allows() {
        let terms = AdmissionTerms {
            labels: "env=test".parse().unwrap(),
            own_labels: ["site".to_owned()].into(),
            ..AdmissionTerms::default()
        };
        for (asked, expected) in [
            ("", Some("env=test")),
            ("env=test,site=a", Some("env=test,site=a")),
            ("env=prod", None),
            ("pci=true", None),
        ] {
            let granted =
                labels(&terms, &asked.parse().unwrap()).ok().map(|labels| labels.to_string());
            assert_eq!(granted.as_deref(), expected, "{asked}");
        }
    }
}
