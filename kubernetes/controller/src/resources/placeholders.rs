//! Deletes the service that an export has created, if no Service of that name has joined the mesh.
//! No object owns it, so nothing else would.

use super::ResourceReconciler;
use crate::admin::GatewayAdminError;
use http::Method;
use serde_json::Value;

impl ResourceReconciler {
    pub(super) async fn remove_placeholder(&self, name: &str) -> Result<(), GatewayAdminError> {
        let path = format!("/v1/resources/Service/{name}");
        let proxy =
            format!("/ns/{}/sa/{}", self.install.namespace, self.install.object_name("proxy"));
        let removal = async {
            if is_placeholder(&self.admin.get(&path).await?, &proxy) {
                self.admin.send(Method::DELETE, &path, Vec::new()).await?;
            }
            Ok(())
        };
        match removal.await {
            Err(GatewayAdminError::Refused { .. }) => Ok(()),
            removed => removed,
        }
    }
}

/// The shared proxies, whose identity ends with `proxy`, are admitted to every exported service.
/// They may never get to declare its ports.
fn is_placeholder(service: &Value, proxy: &str) -> bool {
    let mut identities = service["status"]["identities"].as_array().into_iter().flatten();
    service["spec"]["ports"].as_array().is_none_or(Vec::is_empty)
        && identities.all(|identity| identity.as_str().is_some_and(|id| id.ends_with(proxy)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_ports_or_a_workload_other_than_the_proxy_keep_a_service() {
        let proxy = "spiffe://phx.mesh/ns/mesh/sa/causeway-proxy";
        let is_removed = |ports: &[&str], identities: &[&str]| {
            let service =
                json!({ "spec": { "ports": ports }, "status": { "identities": identities } });
            is_placeholder(&service, "/ns/mesh/sa/causeway-proxy")
        };
        assert!(is_removed(&[], &[]) && is_removed(&[], &[proxy]));
        assert!(!is_removed(&["80/http"], &[proxy]));
        assert!(!is_removed(&[], &[proxy, "spiffe://phx.mesh/ns/shop/sa/db"]));
    }
}
