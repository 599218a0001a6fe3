//! The `EgressPolicy` kind: what workloads may connect to outside the mesh.

use super::access_policy::prune;
use crate::kind::{KindScope, ResourceKind};
use crate::plan::{PlanContext, PlanStep};
use crate::validation::FieldErrors;
use causeway_model::{EgressPolicy, PolicyName};
use serde_json::Value;
use std::sync::Arc;

impl ResourceKind for EgressPolicy {
    const NAME: &str = "EgressPolicy";
    const PLURAL: &str = "egresspolicies";
    const SCOPE: KindScope = KindScope::Namespaced;
    const DESCRIPTION: &str =
        "Lists what the workloads of its namespace may connect to outside the mesh.";
    const EXAMPLE: &str = "\
apiVersion: causeway/v1
kind: EgressPolicy
metadata:
  name: partners.shop
spec:
  serviceAccounts: [web]
  mode: dry-run
  allow:
    - { hosts: [api.example.com, '*.cdn.example.com'], ports: [443] }
    - { cidrs: [10.20.0.0/16] }
";

    fn to_json(policy: &Arc<Self>) -> serde_json::Result<Value> {
        let mut spec = serde_json::to_value(policy)?;
        prune(&mut spec);
        Ok(spec)
    }

    fn steps(
        _: &PlanContext,
        name: &PolicyName,
        from: Option<&Arc<Self>>,
        to: &Arc<Self>,
        _: &mut FieldErrors,
    ) -> Vec<PlanStep> {
        vec![PlanStep::replace("spec", name, from, to)]
    }
}
