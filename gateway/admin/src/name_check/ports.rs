//! Warns about the ports in an access policy that its service does not have.

use super::{NameChecker, warning};
use causeway_api::ApiWarning;
use causeway_model::{AccessPort, ServiceName};
use serde::Deserialize;
use serde_json::Value;

impl NameChecker {
    /// The usual mistake is the application's port, and a deny rule for it denies nothing.
    pub(super) fn check_policy_ports(&self, spec: &Value) -> Option<ApiWarning> {
        let name: ServiceName = spec["service"].as_str()?.parse().ok()?;
        let catalog = self.state.replica.catalog();
        let declared = &catalog.service(&name)?.ports;
        if declared.is_empty() || self.known.is_pending("Service", &name.to_string()) {
            return None;
        }
        let (index, port) = items(&spec["rules"]).enumerate().find_map(|(index, rule)| {
            let ports = items(&rule["to"]).flat_map(|to| items(&to["ports"]));
            let mut ports = ports.filter_map(|port| AccessPort::deserialize(port).ok());
            Some((index, ports.find(|port| declared.protocol(port.0).is_none())?.0))
        })?;
        let message = format!(
            "service {name} has no port {port}, so that matches no call: use one of its ports \
             ({declared}), not the application's"
        );
        let path = format!("spec.rules[{index}].to");
        Some(warning("name-unknown", &path, &port.to_string(), None, message))
    }
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}
