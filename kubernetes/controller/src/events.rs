//! Events of Kubernetes, for what people see with `kubectl describe` and `kubectl get events`.

use crate::install_scope::FIELD_MANAGER;
use k8s_openapi::api::core::v1::{Event, EventSource, ObjectReference};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use k8s_openapi::jiff::Timestamp;
use kube::api::PostParams;
use kube::{Api, Client};
use serde_json::Value;
use tokio::sync::mpsc;

/// How many events wait to be sent; more are lost, which the log says.
const QUEUE_CAPACITY: usize = 64;

/// Where events go.
#[derive(Clone, Debug)]
pub(crate) struct EventRecorder(mpsc::Sender<Event>);

impl EventRecorder {
    /// Sends them by `client`, one after the other, in a task that the caller runs.
    pub(crate) fn new(client: Client) -> (Self, impl Future<Output = ()>) {
        let (sender, mut waiting) = mpsc::channel::<Event>(QUEUE_CAPACITY);
        let sending = async move {
            while let Some(event) = waiting.recv().await {
                let namespace = event.metadata.namespace.clone().unwrap_or_default();
                let api = Api::<Event>::namespaced(client.clone(), &namespace);
                if let Err(error) = api.create(&PostParams::default(), &event).await {
                    tracing::debug!(%error, "an event cannot be made");
                }
            }
        };
        (Self(sender), sending)
    }

    #[cfg(test)]
    pub(crate) fn nowhere() -> Self {
        Self(mpsc::channel(1).0)
    }

    /// Warns about an object.
    pub(crate) fn warn(&self, about: ObjectReference, reason: &str, message: &str) {
        // what is in no namespace has its events in that one
        let namespace = about.namespace.clone().unwrap_or_else(|| "default".to_owned());
        let now = Time(Timestamp::now());
        let name = about.name.clone().unwrap_or_default();
        let event = Event {
            metadata: ObjectMeta {
                generate_name: Some(format!("{name}.")),
                namespace: Some(namespace),
                ..ObjectMeta::default()
            },
            involved_object: about,
            reason: Some(reason.to_owned()),
            message: Some(message.to_owned()),
            type_: Some("Warning".to_owned()),
            source: Some(EventSource { component: Some(FIELD_MANAGER.to_owned()), host: None }),
            first_timestamp: Some(now.clone()),
            last_timestamp: Some(now),
            count: Some(1),
            ..Event::default()
        };
        if self.0.try_send(event).is_err() {
            tracing::warn!(
                reason,
                "an event is lost, because the API server takes them too slowly: {message}"
            );
        }
    }
}

/// A pod in `namespace` that does not exist yet: most often it has no name, and its owner is named.
pub(crate) fn new_pod_reference(pod: &Value, namespace: &str) -> ObjectReference {
    let text = |path: &str| pod.pointer(path).and_then(Value::as_str).map(str::to_owned);
    let owner = |field: &str| text(&format!("/metadata/ownerReferences/0/{field}"));
    let namespace = Some(namespace.to_owned());
    let reference = ObjectReference { namespace, ..ObjectReference::default() };
    match owner("name") {
        Some(name) => ObjectReference {
            api_version: owner("apiVersion"),
            kind: owner("kind"),
            name: Some(name),
            uid: owner("uid"),
            ..reference
        },
        None => ObjectReference {
            api_version: Some("v1".to_owned()),
            kind: Some("Pod".to_owned()),
            name: Some(text("/metadata/name").unwrap_or_else(|| "pod".to_owned())),
            ..reference
        },
    }
}
