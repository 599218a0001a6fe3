//! The typed fields of a pod on which injection decides.
//!
//! Changes go to the JSON, so that everything else passes through as written. A field of the wrong
//! type counts as unset, which the types of the Kubernetes API would reject: the input may be a
//! template, and validating it is up to the API server.

use serde_json::{Map, Value};

/// A pod or pod template.
pub(crate) struct PodManifest {
    pub(crate) labels: Map<String, Value>,
    pub(crate) annotations: Map<String, Value>,
    /// Empty if the pod has no controller.
    pub(crate) controller: ControllerReference,
    pub(crate) has_spec: bool,
    pub(crate) uses_host_network: bool,
    pub(crate) user: Option<u64>,
    pub(crate) init_containers: Vec<ContainerManifest>,
    pub(crate) containers: Vec<ContainerManifest>,
}

#[derive(Default)]
pub(crate) struct ControllerReference {
    pub(crate) kind: String,
    pub(crate) name: String,
}

pub(crate) struct ContainerManifest {
    pub(crate) name: Option<String>,
    pub(crate) args: Vec<String>,
    pub(crate) user: Option<u64>,
    pub(crate) ports: Vec<ContainerManifestPort>,
}

pub(crate) struct ContainerManifestPort {
    name: Option<String>,
    number: Option<u64>,
}

/// How a Service or a probe refers to a container's port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PortReference {
    Number(u64),
    Name(String),
}

impl PodManifest {
    pub(crate) fn read(pod: &Value) -> Self {
        let metadata = &pod["metadata"];
        let spec = &pod["spec"];
        let owner = items(&metadata["ownerReferences"]).find(|one| one["controller"] == true);
        let controller = owner.and_then(|owner| {
            let name = text(&owner["name"]).unwrap_or_default();
            Some(ControllerReference { kind: text(&owner["kind"])?, name })
        });
        Self {
            labels: metadata["labels"].as_object().cloned().unwrap_or_default(),
            annotations: metadata["annotations"].as_object().cloned().unwrap_or_default(),
            controller: controller.unwrap_or_default(),
            has_spec: spec.is_object(),
            uses_host_network: spec["hostNetwork"] == true,
            user: spec["securityContext"]["runAsUser"].as_u64(),
            init_containers: items(&spec["initContainers"]).map(ContainerManifest::read).collect(),
            containers: items(&spec["containers"]).map(ContainerManifest::read).collect(),
        }
    }

    /// The value of a label, unless it is empty.
    pub(crate) fn label(&self, key: &str) -> Option<&str> {
        self.labels.get(key)?.as_str().filter(|value| !value.is_empty())
    }

    pub(crate) fn all_containers(&self) -> impl Iterator<Item = &ContainerManifest> {
        self.init_containers.iter().chain(&self.containers)
    }
}

impl ContainerManifest {
    pub(crate) fn read(container: &Value) -> Self {
        let port = |port: &Value| ContainerManifestPort {
            name: text(&port["name"]),
            number: port["containerPort"].as_u64(),
        };
        Self {
            name: text(&container["name"]),
            args: items(&container["args"]).filter_map(text).collect(),
            user: container["securityContext"]["runAsUser"].as_u64(),
            ports: items(&container["ports"]).map(port).collect(),
        }
    }

    pub(crate) fn is_named(&self, name: &str) -> bool {
        self.name.as_deref() == Some(name)
    }
}

impl PortReference {
    pub(crate) fn read(port: &Value) -> Option<Self> {
        port.as_u64().map(Self::Number).or_else(|| text(port).map(Self::Name))
    }

    /// The port number. A name is looked up in `containers`.
    pub(crate) fn resolve<'a>(
        &self,
        containers: impl IntoIterator<Item = &'a ContainerManifest>,
    ) -> Option<u64> {
        let mut ports = containers.into_iter().flat_map(|container| &container.ports);
        match self {
            Self::Number(number) => Some(*number),
            Self::Name(name) => ports.find(|port| port.name.as_ref() == Some(name))?.number,
        }
    }
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn text(value: &Value) -> Option<String> {
    value.as_str().map(str::to_owned)
}
