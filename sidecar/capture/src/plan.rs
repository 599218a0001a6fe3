//! What is to be installed for a configuration, as text: a script for `nft`, and commands. Pure; carrying it out is
//! [`crate::install()`]'s.

mod routes;
mod rules;

pub use routes::LocalRoute;
pub use rules::{INBOUND_CHECK, TABLE};

use crate::config::{CaptureConfig, CaptureMethod, ResolvConfOverride};
use std::fmt;

/// Where the kernel keeps the first port that needs no privilege.
pub const UNPRIVILEGED_PORTS: &str = "/proc/sys/net/ipv4/ip_unprivileged_port_start";

/// What is to be installed. Each part can be carried out again without harm.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CapturePlan {
    /// For `nft -f -`, one transaction; empty if there are no rules.
    pub nft_script: String,
    /// The same for rules that are added after that, and left out where the kernel cannot have them.
    pub nft_optional_script: String,
    /// Commands to run, each a program and its arguments.
    pub commands: Vec<Vec<String>>,
    /// Whether ports below 1024 are to be free for all.
    pub unprivileged_ports: bool,
    /// The `resolv.conf` that is to name the sidecar.
    pub resolv_conf: Option<ResolvConfOverride>,
    /// The local routes that the commands make.
    pub routes: Vec<LocalRoute>,
    /// The comments by which the script's rules are found again.
    pub rule_comments: Vec<String>,
}

impl CapturePlan {
    /// What `config` needs.
    pub fn new(config: &CaptureConfig) -> Self {
        let mut plan = Self { unprivileged_ports: config.unprivileged_ports, ..Self::default() };
        match &config.method {
            CaptureMethod::Redirect(redirect) => {
                let rules = rules::NftRuleset::new(config, redirect);
                (plan.nft_script, plan.rule_comments) = (rules.script(), rules.comments());
                plan.nft_optional_script = rules.optional_script();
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

    /// What takes away whatever any plan has installed, but for what [`crate::install()`] has noted down to be restored.
    pub fn removal() -> Self {
        let commands = LocalRoute::ALL.iter().map(LocalRoute::delete_command).collect();
        Self { nft_script: rules::removal_script(), commands, ..Self::default() }
    }

    /// Whether there is nothing to install.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// As a script for a shell that does the same, but notes nothing down.
impl fmt::Display for CapturePlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for script in
            [&self.nft_script, &self.nft_optional_script].into_iter().filter(|script| !script.is_empty())
        {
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
