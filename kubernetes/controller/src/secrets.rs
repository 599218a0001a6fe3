//! Secrets that the controllers of an installation share.

use crate::install_scope::InstallScope;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::api::PostParams;
use kube::{Api, Client};
use std::collections::BTreeMap;

/// The Secret with the state of the gateways, and its keys for the registry backup and the seal
/// key.
pub(crate) const STATE_SECRET: &str = "state";
pub(crate) const REGISTRY_BACKUP: &str = "registry";
pub(crate) const SEAL_KEY: &str = "seal.key";

/// The data of a Secret.
pub(crate) type SecretData = BTreeMap<String, Vec<u8>>;

/// A Secret with its resource version, to detect concurrent updates.
pub(crate) struct StoredSecret {
    secret: Secret,
}

impl StoredSecret {
    pub(crate) fn version(&self) -> Option<String> {
        self.secret.metadata.resource_version.clone()
    }

    /// The value of `key`.
    pub(crate) fn get(&self, key: &str) -> Option<&[u8]> {
        Some(&self.secret.data.as_ref()?.get(key)?.0)
    }
}

/// The Secrets of an installation.
#[derive(Clone)]
pub(crate) struct SecretStore {
    client: Client,
    install: InstallScope,
    api: Api<Secret>,
}

impl SecretStore {
    pub(crate) fn new(client: &Client, install: &InstallScope) -> Self {
        Self { client: client.clone(), install: install.clone(), api: install.api(client) }
    }

    /// The Secret `PREFIX-WHAT`, if there is one.
    pub(crate) async fn get(&self, what: &str) -> kube::Result<Option<StoredSecret>> {
        Ok(self
            .api
            .get_opt(&self.install.object_name(what))
            .await?
            .map(|secret| StoredSecret { secret }))
    }

    /// The Secret `PREFIX-WHAT` without its data.
    pub(crate) async fn metadata(&self, what: &str) -> kube::Result<Option<StoredSecret>> {
        let found = self.api.get_metadata_opt(&self.install.object_name(what)).await?;
        let secret = found.map(|found| Secret { metadata: found.metadata, ..Secret::default() });
        Ok(secret.map(|secret| StoredSecret { secret }))
    }

    /// Creates the Secret or replaces the data of `old`. Returns false on a write conflict.
    pub(crate) async fn put(
        &self,
        what: &str,
        old: Option<StoredSecret>,
        data: SecretData,
    ) -> kube::Result<bool> {
        let data = Some(data.into_iter().map(|(key, value)| (key, ByteString(value))).collect());
        let name = self.install.object_name(what);
        let stored = match old {
            Some(StoredSecret { secret }) => {
                let secret = Secret { data, ..secret };
                self.api.replace(&name, &PostParams::default(), &secret).await
            }
            None => {
                let metadata = self.install.owned_metadata(&self.client, name).await?;
                let secret = Secret { metadata, data, ..Secret::default() };
                self.api.create(&PostParams::default(), &secret).await
            }
        };
        match stored {
            Ok(_) => Ok(true),
            Err(kube::Error::Api(status)) if status.code == 409 => Ok(false),
            Err(error) => Err(error),
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::api_client::tests::client_of;
    use axum::{Json, Router};
    use http::{StatusCode, Uri};
    use serde_json::{Value, json};
    use std::sync::{Arc, Mutex};
    use tokio::sync::{mpsc, oneshot};

    /// Receives each request for a Secret, as a function that processes it.
    type RequestGate = mpsc::Sender<Box<dyn FnOnce() + Send>>;

    /// The Secrets of an API server, by name.
    #[derive(Default)]
    pub(crate) struct TestSecrets(pub(crate) Mutex<BTreeMap<String, Value>>);

    impl TestSecrets {
        fn respond(&self, uri: &Uri, body: &str) -> Result<Value, StatusCode> {
            let mut all = self.0.lock().unwrap();
            let Ok(mut secret) = serde_json::from_str::<Value>(body) else {
                let name = uri.path().rsplit('/').next().unwrap();
                return all.get(name).cloned().ok_or(StatusCode::NOT_FOUND);
            };
            let name = secret["metadata"]["name"].as_str().unwrap().to_owned();
            let version = &mut secret["metadata"]["resourceVersion"];
            if all.get(&name).unwrap_or(&Value::Null)["metadata"]["resourceVersion"] != *version {
                return Err(StatusCode::CONFLICT);
            }
            *version = rand::random::<u64>().to_string().into();
            all.insert(name, secret.clone());
            Ok(secret)
        }

        async fn serve(
            self: Arc<Self>,
            pods: Value,
            gate: Option<RequestGate>,
        ) -> (Client, InstallScope) {
            let respond = move |uri: Uri, body: String| async move {
                if !uri.path().contains("/secrets") {
                    return Ok(Json(json!({ "metadata": {}, "items": pods })));
                }
                let (reply, response) = oneshot::channel();
                let process = move || drop(reply.send(self.respond(&uri, &body)));
                match gate {
                    Some(gate) => gate.send(Box::new(process)).await.unwrap(),
                    None => process(),
                }
                response.await.unwrap().map(Json).map_err(|status| {
                    let reason = status.canonical_reason().unwrap().replace(' ', "");
                    let code = status.as_u16();
                    (status, Json(json!({ "status": "Failure", "reason": reason, "code": code })))
                })
            };
            let [namespace, prefix, pod] = ["mesh", "causeway", "gateway-0"].map(str::to_owned);
            let client = client_of(Router::new().fallback(respond)).await;
            (client, InstallScope { namespace, prefix, pod })
        }

        pub(crate) async fn store(self: &Arc<Self>, gate: Option<RequestGate>) -> SecretStore {
            let (client, install) = self.clone().serve(json!([]), gate).await;
            SecretStore::new(&client, &install)
        }
    }

    /// An API server that lists `pods` and stores Secrets.
    pub(crate) async fn installation(pods: Value) -> (Client, InstallScope) {
        Arc::new(TestSecrets::default()).serve(pods, None).await
    }
}
