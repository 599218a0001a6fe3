//! Groups the top-level commands by task in `--help`. clap can only list them under one heading.

use clap::Command;
use clap::builder::StyledStr;
use std::fmt::Write;

/// The commands for one task.
pub(super) struct CommandGroup {
    /// Completes "Commands to".
    pub(super) task: &'static str,
    pub(super) names: &'static [&'static str],
}

pub(super) const GROUPS: &[CommandGroup] = &[
    CommandGroup { task: "get started", names: &["demo", "check", "status", "dashboard"] },
    CommandGroup {
        task: "run the mesh",
        names: &["gateway", "sidecar", "ingress", "token", "inject"],
    },
    CommandGroup {
        task: "connect clusters",
        names: &["link", "federation", "export", "unexport", "exports"],
    },
    CommandGroup {
        task: "change routes and policies",
        names: &["apply", "diff", "get", "delete", "history", "undo", "explain", "import-config"],
    },
    CommandGroup {
        task: "see services and traffic",
        names: &["services", "workloads", "resolve", "stat", "top", "tap", "edges", "egress"],
    },
    CommandGroup {
        task: "find faults",
        names: &["diagnose", "trace-path", "log-level", "support-bundle"],
    },
    CommandGroup {
        task: "control access",
        names: &["policy", "credential", "audit", "ca", "revoke", "reinstate", "revocations"],
    },
    CommandGroup {
        task: "maintain a cluster",
        names: &["gateways", "evacuate", "evacuations", "backup", "restore"],
    },
    CommandGroup { task: "set up a shell", names: &["completions", "man"] },
];

/// Replaces the list of `root`'s subcommands in its help with one list per group.
pub(crate) fn with_grouped_help(root: Command) -> Command {
    let heading = *root.get_styles().get_header();
    let mut template = StyledStr::from("{about-with-newline}\n{usage-heading} {usage}\n\n");
    // writing to a string cannot fail
    for group in GROUPS {
        let list = render_list(&root, group);
        let _ = writeln!(template, "{heading}Commands to {}:{heading:#}", group.task);
        let _ = writeln!(template, "{}", list.ansi());
    }
    let _ = write!(template, "{heading}Options:{heading:#}\n{{options}}{{after-help}}");
    root.help_template(template)
}

/// Lets clap lay out a group, so that it wraps to the terminal like the other lists.
fn render_list(root: &Command, group: &CommandGroup) -> StyledStr {
    let name_lengths = root.get_subcommands().map(|command| command.get_name().len());
    let width = name_lengths.max().unwrap_or_default();
    let mut list = Command::new("").disable_help_subcommand(true).help_template("{subcommands}");
    for command in group.names.iter().filter_map(|name| root.find_subcommand(name)) {
        // the padding aligns the descriptions of all groups
        let entry = Command::new(format!("{:width$}", command.get_name()))
            .about(command.get_about().cloned().unwrap_or_default())
            .visible_aliases(command.get_visible_aliases().map(str::to_owned));
        list = list.subcommand(entry);
    }
    list.render_help()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::CausewayCli;
    use clap::CommandFactory;

    #[test]
    fn the_help_lists_every_command_once_under_its_task() {
        let root = CausewayCli::command();
        let help = with_grouped_help(root.clone()).render_help().to_string();
        let mut listed = Vec::new();
        for section in help.split("\n\n").filter(|section| section.starts_with("Commands to ")) {
            let entries = section.lines().filter_map(|line| line.strip_prefix("  "));
            let entries = entries.filter(|entry| !entry.starts_with(' '));
            listed.extend(entries.filter_map(|entry| entry.split(' ').next()));
        }
        let grouped: Vec<_> = GROUPS.iter().flat_map(|group| group.names).copied().collect();
        assert_eq!(listed, grouped, "{help}");

        let mut defined: Vec<_> = root.get_subcommands().map(Command::get_name).collect();
        defined.sort_unstable();
        listed.sort_unstable();
        assert_eq!(listed, defined);
    }
}
