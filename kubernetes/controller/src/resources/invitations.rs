//! The kinds that connect clusters: their invitations come from Secrets, and their status depends
//! on links.

use super::translate::DocumentId;
use crate::admin::{GatewayAdminApi, GatewayAdminError};
use causeway_api::text::join_limited;
use causeway_api::{FederationInfo, LinkInfo, LinkState, MemberState};
use k8s_openapi::api::core::v1::Secret;
use kube::Api;
use kube::core::DynamicObject;

/// The default Secret key for an invitation.
const INVITATION_KEY: &str = "invitation";

/// Reads the token from the Secret that `object` names. It is not needed once it has been used.
pub(super) async fn token(
    secrets: &Api<Secret>,
    object: &DynamicObject,
) -> Result<Option<String>, kube::Error> {
    let text = |field: &str| object.data["spec"]["invitation"][field].as_str();
    let Some(name) = text("secretName") else { return Ok(None) };
    let key = text("key").unwrap_or(INVITATION_KEY);
    // No Secret has such a name, and the failed request would block all other objects.
    let is_name = name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.len() <= 253
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-".contains(&byte));
    if !is_name {
        return Ok(None);
    }
    let token = secrets.get_opt(name).await?.and_then(|secret| secret.data?.remove(key));
    Ok(token.map(|token| String::from_utf8_lossy(&token.0).trim().to_owned()))
}

/// The connection that an applied document is waiting for, if any.
pub(super) async fn pending(
    admin: &GatewayAdminApi,
    id: &DocumentId,
) -> Result<Option<String>, GatewayAdminError> {
    let pending = match &*id.kind {
        "Link" => {
            let link = admin.get::<LinkInfo>(&format!("/v1/links/{}", id.name)).await;
            link.map(|link| {
                (link.state != LinkState::Up).then(|| format!("the link is {}", link.state))
            })
        }
        "Federation" => admin.get("/v1/federation").await.map(|found| isolation(&found)),
        _ => Ok(None),
    };
    match pending {
        Err(GatewayAdminError::Refused { message, .. }) => Ok(Some(message)),
        other => other,
    }
}

/// Describes a cluster that reaches no member. One member's outage must not fail the rollouts of
/// all others.
fn isolation(federation: &FederationInfo) -> Option<String> {
    let missing = federation.members.iter().filter(|member| member.is_disconnected());
    let missing = join_limited(
        missing.map(|member| format!("{} ({})", member.cluster, member.state)),
        5,
        ", ",
    );
    let is_connected = federation.members.iter().any(|member| member.state == MemberState::Up);
    (!is_connected && !missing.is_empty()).then(|| format!("no member is connected: {missing}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_api::FederationMemberInfo;

    #[test]
    fn a_federation_is_pending_while_it_reaches_no_member_that_it_should() {
        let pending = |states: &[&str]| {
            let members = states.iter().map(|state| FederationMemberInfo {
                cluster: "phx".to_owned(),
                state: (*state).into(),
                ..FederationMemberInfo::default()
            });
            isolation(&FederationInfo { members: members.collect(), ..FederationInfo::default() })
        };
        assert_eq!(pending(&["self", "refused"]), None);
        assert_eq!(pending(&["self", "down", "up"]), None);
        assert_eq!(pending(&["self", "down"]).unwrap(), "no member is connected: phx (down)");
    }
}
