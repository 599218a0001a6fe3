//! The `Federation` kind: this cluster's membership, and its own choices about the other members.

use super::link::{MergeSpec, TOKEN_PATH, merge_schema};
use crate::federation_entry::FederationEntry;
use crate::kind::{KindScope, KindStorage, ResourceKind};
use crate::plan::{PlanContext, PlanStep, ResourceDeletion, StepAction};
use crate::string_values::AsString;
use crate::validation::FieldErrors;
use causeway_api::ExportConsent;
use causeway_catalog::{
    Catalog, CatalogLimit, CommandBody, CommandRefusal, FederationRecord, MemberDeparture,
    MergeRule, RefuseMember, SetFederationMerge, ShareExports,
};
use causeway_model::{ClusterLabels, ClusterName, Label, ReasonCode};
use causeway_wire::join_token::FederationToken;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;

pub(super) struct FederationKind;

const CONSENT_PATH: &str = "spec.existingExports";
const CREATE_PATH: &str = "spec.create";
const REFUSE_PATH: &str = "spec.refuse";

/// Spec of a membership.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct FederationSpec {
    /// Whether this cluster creates the federation. Set it in one cluster only. It is ignored once
    /// the cluster is a member.
    create: bool,
    /// The token printed by `causeway federation invite`. It is ignored once the cluster is a
    /// member, and never appears in responses.
    #[serde(skip_serializing)]
    #[schemars(title = "token")]
    token: Option<String>,
    /// The labels that this cluster starts with. An invitation must allow their keys. Afterwards,
    /// only `causeway federation label` in an admitter changes them.
    #[schemars(title = "labels")]
    labels: ClusterLabels,
    /// Whether the exports from before the membership reach the members (share) or only pairwise
    /// links (hold). Required if any could become visible. Changing share to hold has no effect.
    #[serde(skip_serializing_if = "Option::is_none")]
    existing_exports: Option<ExportConsent>,
    /// Current or future members that this cluster does not link with.
    refuse: BTreeSet<AsString<ClusterName>>,
    /// Namespaces in which members' services merge with local ones of the same name; "*" means all.
    #[schemars(schema_with = "merge_schema")]
    merge_namespaces: MergeSpec,
}

impl Default for FederationSpec {
    fn default() -> Self {
        Self {
            create: false,
            token: None,
            labels: ClusterLabels::default(),
            existing_exports: None,
            refuse: BTreeSet::new(),
            merge_namespaces: MergeSpec(MergeRule::None),
        }
    }
}

impl FederationSpec {
    /// Returns the steps from `from` to this spec. Refusals come first, so that nothing is shared
    /// with a cluster that the same document refuses.
    fn update_steps(&self, from: &Self) -> Vec<PlanStep> {
        let step = |path, command: CommandBody| PlanStep {
            path,
            action: StepAction::Propose(Box::new(command)),
        };
        let refused = self.refuse.difference(&from.refuse);
        let refusals = refused.chain(from.refuse.difference(&self.refuse)).map(|cluster| {
            let refused = self.refuse.contains(cluster);
            step(REFUSE_PATH, RefuseMember { cluster: cluster.0.clone(), refused }.into())
        });
        let mut steps: Vec<_> = refusals.collect();
        if self.merge_namespaces != from.merge_namespaces {
            let merge = SetFederationMerge { merge_namespaces: self.merge_namespaces.0.clone() };
            steps.push(step("spec.mergeNamespaces", merge.into()));
        }
        if self.existing_exports == Some(ExportConsent::Share)
            && from.existing_exports == Some(ExportConsent::Hold)
        {
            steps.push(step(CONSENT_PATH, ShareExports { services: None }.into()));
        }
        steps
    }

    /// Returns the step that makes this cluster a member, which is only valid without `errors`.
    fn entry_step(
        &self,
        context: &PlanContext,
        name: &Label,
        errors: &mut FieldErrors,
    ) -> PlanStep {
        if let Err(refusal) = context.catalog.require_no_federation() {
            errors.add("metadata.name", Some(&json!(name)), refusal.reason(), refusal.to_string());
        }
        // A controller applies the document again after the removal.
        if self.create && was_removed(&context.catalog, name) {
            let rule = format!(
                "this cluster was removed from {name}: join it with an invitation, or create a \
                 federation with another name"
            );
            errors.add(CREATE_PATH, None, ReasonCode::RemovedFromFederation, rule);
        }
        let entry = FederationEntry {
            name: name.clone(),
            token: if self.create { None } else { self.usable_token(context, name, errors) },
            labels: self.labels.clone(),
            refused: self.refuse.iter().map(|cluster| cluster.0.clone()).collect(),
            merge: self.merge_namespaces.0.clone(),
            consent: self.existing_exports,
        };
        if let Some(rule) = entry.missing_consent(&context.catalog) {
            errors.add(CONSENT_PATH, None, ReasonCode::ConsentRequired, rule);
        } else if entry.consent.is_none() && context.batch.iter().any(|key| key.0 == "Export") {
            let rule = "the exports among these documents are applied first: choose \"share\" to \
                let them reach the members, or \"hold\" to keep them from the members";
            errors.add(CONSENT_PATH, None, ReasonCode::ConsentRequired, rule);
        }
        let path = if self.create { CREATE_PATH } else { TOKEN_PATH };
        PlanStep { path, action: StepAction::Enter(Box::new(entry)) }
    }

    fn usable_token(
        &self,
        context: &PlanContext,
        name: &Label,
        errors: &mut FieldErrors,
    ) -> Option<FederationToken> {
        let (reason, rule) = match self.token.as_deref().map(str::parse::<FederationToken>) {
            // A controller would otherwise keep dialing an admitter that may be long gone.
            Some(Ok(token)) if token.core.expires_at < context.now => (
                ReasonCode::InviteExpired,
                "the invitation has expired: create a new one with `causeway federation invite`"
                    .to_owned(),
            ),
            Some(Ok(token)) if token.name == *name => return Some(token),
            Some(Ok(token)) => (
                ReasonCode::FederationNameClash,
                format!("the invitation is to federation {}: use that as the name", token.name),
            ),
            Some(Err(error)) => (error.reason(), error.to_string()),
            None => (
                CommandRefusal::NoFederation.reason(),
                format!(
                    "this cluster is not a member of {name} and has no invitation: run `causeway \
                     federation invite --for {}` in an admitter, or set create to start it",
                    context.own
                ),
            ),
        };
        errors.add(TOKEN_PATH, None, reason, rule);
        None
    }
}

fn was_removed(catalog: &Catalog, name: &Label) -> bool {
    let last = catalog.last_federation().filter(|last| last.roster.name() == name);
    let departure = last.and_then(|last| last.own_member()?.departure.as_ref());
    departure.is_some_and(|departure| *departure != MemberDeparture::Left)
}

fn named<'a>(catalog: &'a Catalog, name: &Label) -> Option<&'a FederationRecord> {
    catalog.federation().filter(|federation| federation.roster.name() == name)
}

impl ResourceKind for FederationKind {
    const NAME: &str = "Federation";
    const PLURAL: &str = "federations";
    const SCOPE: KindScope = KindScope::Cluster;
    const DESCRIPTION: &str = "This cluster's membership in a federation, whose members all link \
        with each other. It has the same name as the federation.";
    const EXAMPLE: &str = "\
apiVersion: causeway/v1
kind: Federation
metadata:
  name: fleet
spec:
  create: true
  labels: { env: prod }
  existingExports: hold
  mergeNamespaces: [shop]
";
    const SECRET_PATHS: &'static [&'static str] = &[TOKEN_PATH];

    fn validate(spec: &FederationSpec, errors: &mut FieldErrors) {
        if spec.create && spec.token.is_some() {
            let rule = "a cluster either creates a federation or has an invitation: remove one";
            errors.add(CREATE_PATH, Some(&json!(true)), ReasonCode::InvalidValue, rule);
        }
        let most = CatalogLimit::Links.limit();
        if spec.refuse.len() > most {
            let rule = format!("the list has more than {most} clusters");
            errors.add(REFUSE_PATH, None, ReasonCode::InvalidValue, rule);
        }
    }

    fn baseline(stored: FederationSpec, to: &FederationSpec) -> FederationSpec {
        let shares = to.existing_exports == Some(ExportConsent::Share);
        FederationSpec {
            create: to.create,
            labels: to.labels.clone(),
            existing_exports: if shares {
                stored.existing_exports.or(to.existing_exports)
            } else {
                to.existing_exports
            },
            ..stored
        }
    }

    fn status(catalog: &Catalog, name: &Label) -> Map<String, Value> {
        let Some(federation) = named(catalog, name) else { return Map::new() };
        let admitters = federation.roster.members().filter(|member| member.is_admitter());
        let admitters: BTreeSet<_> = admitters.map(|member| &member.cluster.name).collect();
        Map::from_iter([
            ("members".to_owned(), json!(federation.roster.members().count())),
            ("admitters".to_owned(), json!(admitters)),
            ("heldExports".to_owned(), json!(catalog.held_exports().count())),
        ])
    }

    fn steps(
        context: &PlanContext,
        name: &Label,
        from: Option<&FederationSpec>,
        to: &FederationSpec,
        errors: &mut FieldErrors,
    ) -> Vec<PlanStep> {
        if to.refuse.contains(&AsString(context.own.clone())) {
            let rule = "that is this cluster: name only other clusters";
            errors.add(REFUSE_PATH, Some(&json!(context.own)), ReasonCode::InvalidValue, rule);
        }
        if context.batch.iter().filter(|key| key.0 == Self::NAME).nth(1).is_some() {
            let rule = "a cluster is a member of at most one federation: keep one document";
            errors.add("metadata.name", Some(&json!(name)), ReasonCode::Duplicate, rule);
            return Vec::new();
        }
        match from {
            Some(from) => to.update_steps(from),
            None => vec![to.entry_step(context, name, errors)],
        }
    }
}

impl KindStorage for FederationKind {
    type Name = Label;
    type Spec = FederationSpec;

    fn names(catalog: &Catalog, after: Option<&Label>, limit: usize) -> Vec<Label> {
        let names = catalog.federation().into_iter().map(|federation| federation.roster.name());
        names.filter(|name| after.is_none_or(|after| *name > after)).take(limit).cloned().collect()
    }

    fn read(catalog: &Catalog, name: &Label) -> Option<FederationSpec> {
        let federation = named(catalog, name)?;
        let own = federation.own_member()?;
        Some(FederationSpec {
            create: own.admitted_by.is_none(),
            token: None,
            labels: own.labels.clone(),
            existing_exports: catalog.held_exports().next().map(|_| ExportConsent::Hold),
            refuse: federation.refused.iter().cloned().map(AsString).collect(),
            merge_namespaces: MergeSpec(federation.merge_namespaces.clone()),
        })
    }

    fn deletion(name: Label) -> ResourceDeletion {
        ResourceDeletion::LeaveFederation(name)
    }

    fn not_found(_: Label) -> CommandRefusal {
        CommandRefusal::NoFederation
    }
}
