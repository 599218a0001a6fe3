//! Merges the sidecar settings of the profile, the mesh, a namespace and a pod, in that order.

mod secrets;
#[cfg(test)]
mod tests;
mod validation;

pub(crate) use secrets::SECRETS_DIR;

use crate::{Error, MeshProfile};
use std::collections::BTreeSet;
use toml::{Table, Value};

/// The overlay has a fixed port, so that a NetworkPolicy can allow it.
const OVERLAY: &str = "[::]:7448";

/// The settings of one level, not yet checked.
#[derive(Clone, Debug, Default)]
pub(crate) struct ConfigLayer {
    /// Where they are set, for error messages.
    origins: Vec<String>,
    table: Table,
    /// Services in addition to the `serve` setting.
    serve: Vec<String>,
}

impl ConfigLayer {
    pub(crate) fn parse(origin: String, text: &str) -> Result<Self, Error> {
        match validation::parse(text) {
            Ok(table) => Ok(Self { origins: vec![origin], table, serve: Vec::new() }),
            Err(problems) => Err(Error::Config { origin, problems }),
        }
    }

    /// Applies a shorthand, which takes precedence over the TOML text. `key` may be `TABLE.KEY`.
    pub(crate) fn set(&mut self, origin: String, key: &str, value: &str) {
        merge(&mut self.table, setting(key, value));
        if !self.origins.contains(&origin) {
            self.origins.push(origin);
        }
    }

    pub(crate) fn add_services(&mut self, origin: String, serve: Vec<String>) {
        self.origins.extend((!serve.is_empty()).then_some(origin));
        self.serve.extend(serve);
    }
}

/// Settings with which a sidecar starts, as keys of its configuration file.
#[derive(Clone, Debug, PartialEq)]
pub struct LayeredConfig(Table);

impl From<MeshProfile> for LayeredConfig {
    fn from(profile: MeshProfile) -> Self {
        let mut table = setting("overlay", OVERLAY);
        table.extend(setting("log", "info"));
        for (key, value) in profile.inbound() {
            merge(&mut table, setting(&format!("inbound.{key}"), value));
        }
        Self(table)
    }
}

impl LayeredConfig {
    /// The settings of a mesh, from the chart's values. `text` is TOML, and `telemetry` has
    /// `KEY=VALUE` entries.
    ///
    /// # Errors
    /// The sidecar would not start with them.
    pub fn for_mesh<'a>(
        profile: MeshProfile,
        text: &str,
        log: Option<&str>,
        telemetry: impl Iterator<Item = &'a str>,
    ) -> Result<Self, Error> {
        let mut layer = ConfigLayer::parse("chart value sidecar.config".to_owned(), text)?;
        if let Some(log) = log {
            layer.set("injector.log".to_owned(), "log", log);
        }
        for entry in telemetry {
            let (key, value) = entry.split_once('=').unwrap_or((entry, ""));
            layer.set("telemetry".to_owned(), key, value);
        }
        Self::from(profile).with(layer)
    }

    /// Lets nothing leave the mesh before the egress policies are known, unless `outside` is set.
    pub fn await_egress_policies(&mut self) {
        self.0.entry("outside").or_insert_with(|| "policy".into());
    }

    /// Overrides these settings with `layer`, and checks the result.
    pub(crate) fn with(mut self, layer: ConfigLayer) -> Result<Self, Error> {
        merge(&mut self.0, layer.table);
        if !layer.serve.is_empty() {
            let mut serve = self.0.get("serve").map(items).unwrap_or_default().to_vec();
            serve.extend(layer.serve.into_iter().map(Value::from));
            serve.sort_by_cached_key(Value::to_string);
            serve.dedup();
            self.0.insert("serve".to_owned(), serve.into());
        }
        let problems = validation::problems(&self.0);
        if problems.is_empty() {
            return Ok(self);
        }
        Err(Error::Config { origin: layer.origins.join(" or "), problems })
    }

    /// The value of `key` or `TABLE.KEY`, if it is a string.
    pub fn text(&self, key: &str) -> Option<&str> {
        lookup(&self.0, key)?.as_str()
    }

    pub(crate) fn has(&self, key: &str) -> bool {
        lookup(&self.0, key).is_some()
    }

    pub(crate) fn refuses_plaintext(&self) -> bool {
        self.text("inbound.plaintext") == Some("refuse")
    }

    /// The entries of the `serve` setting.
    pub(crate) fn serve(&self) -> impl Iterator<Item = &str> {
        self.0.get("serve").into_iter().flat_map(items).filter_map(Value::as_str)
    }

    /// The names of the Secrets whose files the settings refer to.
    pub(crate) fn secrets(&self) -> BTreeSet<&str> {
        secrets::files(&self.0).filter_map(|(_, path)| secrets::secret_name(path)).collect()
    }

    /// The settings as arguments of `causeway sidecar`. Most arrays stay TOML, because flags cannot
    /// express `[[health]]` or several services with `redundancy`.
    pub(crate) fn flags(&self) -> Vec<String> {
        let mut rest = self.0.clone();
        let mut flags = Vec::new();
        for key in ["serve", "probe-from"] {
            let list = rest.remove(key);
            let values = list.iter().flat_map(items).filter_map(Value::as_str);
            flags.extend(values.map(|value| format!("--{key}={value}")));
        }
        take_flags(&mut rest, "", &mut flags);
        flags.extend((!rest.is_empty()).then(|| format!("--config-text={rest}")));
        flags
    }
}

/// Moves the single values of `table` to `flags`.
fn take_flags(table: &mut Table, prefix: &str, flags: &mut Vec<String>) {
    table.retain(|key, value| {
        match value {
            Value::Array(_) => return true,
            Value::Table(inner) => {
                take_flags(inner, &format!("{prefix}{key}."), flags);
                return !inner.is_empty();
            }
            Value::String(text) => flags.push(format!("--{prefix}{key}={text}")),
            other => flags.push(format!("--{prefix}{key}={other}")),
        }
        false
    });
}

/// Merges tables key by key. Other values, including arrays, are replaced.
fn merge(base: &mut Table, overrides: Table) {
    for (key, value) in overrides {
        match (base.get_mut(&key), value) {
            (Some(Value::Table(inner)), Value::Table(overrides)) => merge(inner, overrides),
            (_, value) => drop(base.insert(key, value)),
        }
    }
}

/// A table with only `key` or `TABLE.KEY`.
fn setting(key: &str, value: &str) -> Table {
    Table::from_iter([match key.split_once('.') {
        Some((table, key)) => (table.to_owned(), setting(key, value).into()),
        None => (key.to_owned(), value.into()),
    }])
}

fn lookup<'a>(table: &'a Table, key: &str) -> Option<&'a Value> {
    match key.split_once('.') {
        Some((inner, key)) => table.get(inner)?.get(key),
        None => table.get(key),
    }
}

/// The items of an array. As in the sidecar, a single value counts as an array of one.
fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}
