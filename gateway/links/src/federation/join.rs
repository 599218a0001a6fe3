//! The joining cluster's side of an admission.

use super::intake::{self, Takeovers};
use super::profile;
use super::recording::{commit, record_received};
use super::signing::{MemberSigner, is_authentic};
use crate::LinkError;
use crate::pairing::{check_inviter, connect_to_inviter};
use causeway_catalog::{Catalog, CommandRefusal, EnterFederation, Roster, VerifiedStatement};
use causeway_gateway_state::GatewayState;
use causeway_model::federation::{MemberId, SignedStatement, Statement, StatementBody};
use causeway_model::{ClusterLabels, ClusterName, splitmix64};
use causeway_runtime::clock::unix_now;
use causeway_transport::{Connection, FrameReader, FrameWriter, close, exporter};
use causeway_wire::CloseCode;
use causeway_wire::federation::{JoinFederation, statement_len};
use causeway_wire::join_token::{EXPORTER_LABEL, FederationToken, join_proof};
use causeway_wire::link::LinkMessage;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// How long the admitter may take to send its roster.
const REPLY_TIMEOUT: Duration = Duration::from_secs(15);
/// Maximum size of that roster, in bytes.
const MAX_ROSTER_BYTES: usize = 64 << 20;

/// The verified reply of an admitter.
struct FetchedRoster {
    own: MemberId,
    roster: Roster,
    founding: Arc<SignedStatement>,
    statements: Vec<VerifiedStatement>,
}

/// Checks that this cluster could join with `labels`, and returns the members. Changes nothing.
pub async fn preview(
    state: &GatewayState,
    token: &FederationToken,
    labels: ClusterLabels,
) -> Result<Roster, LinkError> {
    Ok(Box::pin(fetch(state, token, labels, true)).await?.roster)
}

/// Joins the federation without linking with the `refused` members. After a failure, it can be
/// repeated with the same token.
pub async fn join(
    state: &GatewayState,
    by: &str,
    token: &FederationToken,
    labels: ClusterLabels,
    refused: BTreeSet<ClusterName>,
) -> Result<(), LinkError> {
    let FetchedRoster { own, roster, founding, statements } =
        Box::pin(fetch(state, token, labels, false)).await?;
    let admitted = roster.member(&own).filter(|member| member.is_current());
    if admitted.is_none_or(|member| member.cluster != *state.replica.node.cluster()) {
        return Err(incomplete(token, "its reply does not admit this cluster"));
    }
    let entered = commit(&state.replica, by, EnterFederation { own, founding, refused }).await;
    entered.map_err(|error| incomplete(token, error))?;
    record_received(&state.replica, by, &statements).await.map_err(|error| incomplete(token, error))
}

/// Exchanges statements with the admitter that made `token`, although the link with it is down.
/// That updates the roots and addresses on both sides. This cluster keeps its membership.
pub async fn reconnect(
    state: &GatewayState,
    by: &str,
    token: &FederationToken,
) -> Result<(), LinkError> {
    let replica = &state.replica;
    let catalog = replica.registry.current().await?;
    let federation = catalog.require_federation()?;
    let conflict = |cause| Err(CommandRefusal::MembershipConflict { cause }.into());
    if federation.roster.id() != token.federation {
        return conflict(format!("the token is for another federation, named {}", token.name));
    }
    let labels = ClusterLabels::default();
    let received = Box::pin(ask(state, &catalog, token, federation.own, labels, false)).await?;
    let signer = MemberSigner::of(replica)?;
    let mut roster = federation.roster.clone();
    let sender = &token.core.cluster;
    let new = intake::select(&mut roster, &signer, sender, &received, Takeovers::All).await;
    record_received(replica, by, &new).await?;
    if roster.member(&federation.own).is_some_and(|own| own.is_current()) {
        return Ok(());
    }
    conflict(format!(
        "according to {sender}, this cluster is no longer a member; run `causeway federation \
         join` with a new invitation"
    ))
}

fn incomplete(token: &FederationToken, cause: impl std::fmt::Display) -> LinkError {
    LinkError::JoinIncomplete { cluster: token.core.cluster.clone(), cause: cause.to_string() }
}

/// The same for each attempt to join with `token`, and different after a membership has ended.
fn incarnation(catalog: &Catalog, token: &FederationToken) -> u64 {
    let invite = u64::from_be_bytes(token.core.id);
    // The upper half identifies the token, and the lower half counts memberships.
    let count = catalog
        .last_federation()
        .map_or(0, |last| last.own.incarnation.wrapping_add(last.own_member().is_some().into()));
    (splitmix64(invite) << 32) | (count & 0xffff_ffff)
}

async fn fetch(
    state: &GatewayState,
    token: &FederationToken,
    labels: ClusterLabels,
    preview: bool,
) -> Result<FetchedRoster, LinkError> {
    let signer = MemberSigner::of(&state.replica)?;
    let catalog = state.replica.registry.current().await?;
    catalog.require_no_federation()?;
    let own = MemberId { key: signer.key.public, incarnation: incarnation(&catalog, token) };
    let received = ask(state, &catalog, token, own, labels, preview).await?;
    let founding = received
        .first()
        .filter(|statement| statement.id == token.federation && is_authentic(statement));
    let (founding, mut roster) = founding
        .and_then(|founding| Some((founding.clone(), Roster::found(founding)?)))
        .ok_or_else(|| incomplete(token, "its reply is not about the token's federation"))?;
    let sender = &token.core.cluster;
    let statements = intake::select(&mut roster, &signer, sender, &received, Takeovers::All).await;
    Ok(FetchedRoster { own, roster, founding, statements })
}

/// Sends the profile of the member `own` to the admitter, and returns its unverified statements.
async fn ask(
    state: &GatewayState,
    catalog: &Catalog,
    token: &FederationToken,
    own: MemberId,
    labels: ClusterLabels,
    preview: bool,
) -> Result<Vec<Arc<SignedStatement>>, LinkError> {
    let replica = &state.replica;
    let core = &token.core;
    let signer = MemberSigner::of(replica)?;
    let cluster = crate::introduction::own(replica)?.cluster;
    if cluster.name == core.cluster {
        let cause = format!("the token is from {}, which is this cluster's name", core.cluster);
        return Err(CommandRefusal::MembershipConflict { cause }.into());
    }
    // A member's links may be outdated, and the reply replaces them.
    if catalog.federation().is_none() {
        check_inviter(core, &cluster, catalog)?;
    }
    let profile = signer.sign(Statement {
        federation: token.federation,
        signer: own,
        nonce: 0,
        at: unix_now(),
        body: StatementBody::Profile(profile::current(replica, catalog, &signer)),
    })?;
    let connection = connect_to_inviter(state, core).await?;
    let key =
        exporter(&connection, EXPORTER_LABEL, &[]).map_err(|error| incomplete(token, error))?;
    let proof = join_proof(&core.verifier(), &key, &profile.id.0);
    let request = JoinFederation { token: core.id, proof, profile, labels, preview };
    let reply = timeout(REPLY_TIMEOUT, exchange(state, &connection, token, request)).await;
    close(&connection, CloseCode::Done, "");
    reply.map_err(|_| incomplete(token, "its reply did not arrive in time"))?
}

async fn exchange(
    state: &GatewayState,
    connection: &Connection,
    token: &FederationToken,
    request: JoinFederation,
) -> Result<Vec<Arc<SignedStatement>>, LinkError> {
    let (send, recv) = connection.open_bi().await.map_err(|error| incomplete(token, error))?;
    let mut writer = FrameWriter::new(send);
    let mut reader = FrameReader::new(recv);
    writer.send(&LinkMessage::from(request)).await.map_err(|error| incomplete(token, error))?;
    let mut received = Vec::new();
    let mut bytes = 0;
    while bytes <= MAX_ROSTER_BYTES {
        match reader.next::<LinkMessage>().await.map_err(|error| incomplete(token, error))? {
            Some(LinkMessage::Statements(batch)) if batch.statements.is_empty() => {
                return Ok(received);
            }
            Some(LinkMessage::Statements(batch)) => {
                bytes += batch
                    .statements
                    .iter()
                    .map(|statement| statement_len(statement))
                    .sum::<usize>();
                received.extend(batch.statements);
            }
            Some(LinkMessage::PreRestoreDenials(denials)) => {
                state.links.record_pre_restore_denials(&token.core.cluster, denials);
            }
            Some(LinkMessage::Refused(refusal)) => {
                let cluster = &token.core.cluster;
                return Err(LinkError::refused_by(cluster, &refusal.reason, &refusal.message));
            }
            _ => return Err(incomplete(token, "its reply ended early")),
        }
    }
    Err(incomplete(token, "its reply is too large"))
}
