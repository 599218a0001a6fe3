//! Typed requests to the Kubernetes API.
//!
//! `kubectl` supports more kubeconfigs than the `kube` crate: it renews OIDC tokens, for example,
//! and k3s gives it another default path. A request that may have failed for such a reason is
//! repeated with `kubectl`. No request here changes anything, so that is safe.

use super::error::KubeError;
use super::kubeconfig;
use super::kubectl::Kubectl;
use super::object::{name_of, namespace_of};
use anyhow::anyhow;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{GetParams, ListParams, LogParams, ObjectList, PostParams};
use kube::core::{Request, request};
use kube::{Client, Resource};
use serde::de::DeserializeOwned;
use std::io::{self, ErrorKind};
use std::sync::LazyLock;
use tokio::runtime::{Builder, Runtime};

/// Objects per page of a list, as with `kubectl`.
const PAGE_SIZE: u32 = 500;

/// Has its own thread, so that port forwards continue while a command blocks.
static RUNTIME: LazyLock<io::Result<Runtime>> =
    LazyLock::new(|| Builder::new_multi_thread().worker_threads(1).enable_all().build());

/// A client for one kubeconfig context.
pub(crate) struct KubeClient<'a> {
    /// The context, and the namespace of the installation.
    pub(crate) kubectl: Kubectl<'a>,
    pub(super) built_in: Result<Client, KubeError>,
}

/// Blocks until `work` is done with a client for the context of `kubectl`.
pub(crate) fn with_client<T>(
    kubectl: Kubectl<'_>,
    work: impl AsyncFnOnce(&KubeClient<'_>) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let runtime = RUNTIME.as_ref().map_err(|error| anyhow!("cannot start a runtime: {error}"))?;
    let built_in = runtime.block_on(async { kubeconfig::client(kubectl.context) });
    runtime.block_on(work(&KubeClient { kubectl, built_in }))
}

impl KubeClient<'_> {
    /// Lists the objects in `namespace`, or in the whole cluster.
    pub(crate) async fn list<K: Resource<DynamicType = ()> + DeserializeOwned + Clone>(
        &self,
        namespace: Option<&str>,
        selection: ListParams,
    ) -> Result<Vec<K>, KubeError> {
        let mut all = Vec::new();
        let mut selection = selection.limit(PAGE_SIZE);
        loop {
            let body = self.send(request_for::<K>(namespace).list(&selection)).await?;
            let page: ObjectList<K> = serde_json::from_str(&body)?;
            all.extend(page.items);
            selection.continue_token = page.metadata.continue_.filter(|token| !token.is_empty());
            if selection.continue_token.is_none() {
                return Ok(all);
            }
        }
    }

    /// Lists the pods in the installation's namespace that match the label `selector`.
    pub(crate) async fn own_pods(&self, selector: &str) -> Result<Vec<Pod>, KubeError> {
        self.list(Some(self.kubectl.namespace), ListParams::default().labels(selector)).await
    }

    /// Reads one object. `namespace` is `None` for kinds that have none.
    pub(crate) async fn get<K: Resource<DynamicType = ()> + DeserializeOwned>(
        &self,
        namespace: Option<&str>,
        name: &str,
    ) -> Result<K, KubeError> {
        let request = request_for::<K>(namespace).get(name, &GetParams::default());
        Ok(serde_json::from_str(&self.send(request).await?)?)
    }

    /// The pod that creating `pod` would result in.
    pub(crate) async fn dry_run(&self, namespace: &str, pod: &Pod) -> Result<Pod, KubeError> {
        let options = PostParams { dry_run: true, ..PostParams::default() };
        let request =
            request_for::<Pod>(Some(namespace)).create(&options, serde_json::to_vec(pod)?);
        Ok(serde_json::from_str(&self.send(request).await?)?)
    }

    /// The last 30 lines of a container's log.
    pub(crate) async fn log_tail(&self, pod: &Pod, container: &str) -> Result<String, KubeError> {
        let container = Some(container.to_owned());
        let options = LogParams { container, tail_lines: Some(30), ..LogParams::default() };
        self.send(request_for::<Pod>(Some(namespace_of(pod))).logs(name_of(pod), &options)).await
    }

    async fn send(
        &self,
        request: Result<hyper::Request<Vec<u8>>, request::Error>,
    ) -> Result<String, KubeError> {
        let request = request.map_err(KubeError::unreachable)?;
        let cause = match &self.built_in {
            Ok(client) => match Box::pin(client.request_text(request.clone())).await {
                Err(error) if kubectl_may_succeed(&error) => &error.into(),
                result => return Ok(result?),
            },
            Err(error) => error,
        };
        Box::pin(self.kubectl.send(&request, cause)).await
    }
}

fn request_for<K: Resource<DynamicType = ()>>(namespace: Option<&str>) -> Request {
    Request::new(K::url_path(&(), namespace))
}

fn kubectl_may_succeed(error: &kube::Error) -> bool {
    if let kube::Error::Api(status) = error {
        // It renews more kinds of credentials, and waits while the server is overloaded.
        return matches!(status.code, 401 | 429);
    }
    let mut causes = anyhow::Chain::new(error).filter_map(|link| link.downcast_ref::<io::Error>());
    !causes.any(|cause| matches!(cause.kind(), ErrorKind::ConnectionRefused | ErrorKind::TimedOut))
}
