//! Turns a configuration into an `nft` script and commands. Does no I/O; [`crate::install()`]
//! applies the plan.

mod routes;
mod rules;

pub use routes::LocalRoute;
pub use rules::{INBOUND_CHECK, OptionalRules, TABLE};

use crate::config::{CaptureConfig, CaptureMethod, ResolvConfOverride};
use std::fmt;

/// The sysctl with the first unprivileged port.
pub const UNPRIVILEGED_PORTS: &str = "/proc/sys/net/ipv4/ip_unprivileged_port_start";

/// What to install. Every step is idempotent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CapturePlan {
    /// For `nft -f -`, one transaction; empty if there are no rules.
    pub nft_script: String,
    /// Rules that are skipped if the kernel does not support them.
    pub optional_rules: Vec<OptionalRules>,
    /// Commands to run, each a program and its arguments.
    pub commands: Vec<Vec<String>>,
    /// Whether to make ports below 1024 unprivileged.
    pub unprivileged_ports: bool,
    /// The `resolv.conf` to point at the sidecar.
    pub resolv_conf: Option<ResolvConfOverride>,
    /// The local routes that the commands add.
    pub routes: Vec<LocalRoute>,
    /// The comments that identify the script's rules.
    pub rule_comments: Vec<String>,
}

impl CapturePlan {
    /// Builds the plan for `config`.
    pub fn new(config: &CaptureConfig) -> Self {
        let mut plan = Self { unprivileged_ports: config.unprivileged_ports, ..Self::default() };
        match &config.method {
            CaptureMethod::Redirect(redirect) => {
                let rules = rules::NftRuleset::new(config, redirect);
                plan.nft_script = rules.script();
                plan.rule_comments = rules.comments();
                plan.optional_rules = rules.optional_rules();
                plan.routes = routes::required(config);
            }
            CaptureMethod::Vip(resolv_conf) => {
                plan.resolv_conf.clone_from(resolv_conf);
                plan.routes = routes::required(config);
            }
            CaptureMethod::Listen => {}
        }
        plan.commands = plan.routes.iter().map(LocalRoute::add_command).collect();
        plan
    }

    /// A plan that removes all rules and routes. It does not restore the settings that
    /// [`crate::install()`] recorded.
    pub fn removal() -> Self {
        let commands = LocalRoute::commands_for_all("flush").into();
        Self { nft_script: rules::removal_script(), commands, ..Self::default() }
    }

    /// The script with the required rules, followed by the optional ones.
    pub(crate) fn nft_scripts(&self) -> impl Iterator<Item = &str> {
        let optional = self.optional_rules.iter().map(|rules| rules.script.as_str());
        [self.nft_script.as_str()].into_iter().chain(optional).filter(|script| !script.is_empty())
    }

    /// Whether there is nothing to install.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// Prints an equivalent shell script, which records nothing for restoring.
impl fmt::Display for CapturePlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for script in self.nft_scripts() {
            write!(f, "nft -f - <<'END'\n{script}END\n")?;
        }
        for command in &self.commands {
            writeln!(f, "{}", command.join(" "))?;
        }
        if self.unprivileged_ports {
            writeln!(f, "echo 0 > {UNPRIVILEGED_PORTS}")?;
        }
        if let Some(ResolvConfOverride { path, dns }) = &self.resolv_conf {
            let path = path.display();
            writeln!(f, "# {path} is kept as {path}.causeway, and gets this name server:")?;
            writeln!(f, "#   nameserver {dns}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
