//! Azure: the metadata service issues tokens for a virtual machine's managed identities, valid for
//! a day.

use super::{CloudInstance, string_claim};
use causeway_jwt::VerifiedJwt;
use causeway_model::ReasonCode;
use serde_json::Value;

/// A parsed resource path: `/subscriptions/ID/resourcegroups/GROUP/providers/PROVIDER/TYPE/NAME`.
struct AzureResource<'a> {
    subscription: &'a str,
    group: &'a str,
    kind: String,
    name: &'a str,
}

impl<'a> AzureResource<'a> {
    fn parse(path: &'a str) -> Option<Self> {
        let mut parts = path.strip_prefix('/')?.split('/');
        let mut after = |word: &str| {
            parts.next().filter(|part| part.eq_ignore_ascii_case(word)).and_then(|_| parts.next())
        };
        let subscription = after("subscriptions")?;
        let group = after("resourcegroups")?;
        let provider = after("providers")?;
        let kind = format!("{provider}/{}", parts.next()?).to_ascii_lowercase();
        Some(Self { subscription, group, kind, name: parts.next()? })
    }
}

/// Identifies a token's virtual machine. `xms_mirid` names the managed identity, which is the
/// machine itself if system-assigned. Otherwise `xms_az_rid` names the machine.
pub(super) fn identify(token: &VerifiedJwt) -> Result<CloudInstance, (ReasonCode, String)> {
    let claims = Value::Object(token.claims.clone());
    let none = |cause: &str| (ReasonCode::NoInstance, format!("the token {cause}"));
    let claim =
        |name: &str| string_claim(&claims, &format!("/{name}")).and_then(AzureResource::parse);
    let identity = claim("xms_mirid")
        .ok_or_else(|| none("is not for a managed identity: it has no claim xms_mirid"))?;
    let machine = claim("xms_az_rid");
    let is_user_assigned = identity.kind == "microsoft.managedidentity/userassignedidentities";
    let machine = machine.as_ref().unwrap_or(&identity);
    let kinds = ["microsoft.compute/virtualmachines", "microsoft.compute/virtualmachinescalesets"];
    if !kinds.contains(&machine.kind.as_str()) {
        return Err(none(
            "is not for a virtual machine, according to its claims xms_mirid and xms_az_rid",
        ));
    }
    let issued_at =
        claims.get("iat").and_then(Value::as_u64).ok_or_else(|| none("has no claim iat"))?;
    let mut terms = vec![
        ("subscription", machine.subscription.to_owned()),
        ("resourceGroup", machine.group.to_owned()),
        ("instance", machine.name.to_owned()),
    ];
    if is_user_assigned {
        terms.push(("managedIdentity", identity.name.to_owned()));
    }
    let id = format!("{}/{}/{}", machine.subscription, machine.group, machine.name);
    CloudInstance::new("azure", &id, terms, issued_at)
}
