//! Shell completion scripts.

use crate::output;
use anyhow::Result;
use clap_complete::{Shell, generate};

const AFTER_HELP: &str = "\
Examples:
  causeway completions bash > /etc/bash_completion.d/causeway
  causeway completions zsh > \"${fpath[1]}/_causeway\"
  causeway completions fish > ~/.config/fish/completions/causeway.fish";

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct Args {
    /// The shell to generate completions for
    #[arg(value_enum)]
    shell: Shell,
}

impl Args {
    pub(crate) fn run(&self, command: clap::Command) -> Result<()> {
        output::print(&script(self.shell, command))
    }
}

fn script(shell: Shell, mut command: clap::Command) -> String {
    let mut script = Vec::new();
    generate(shell, &mut command, "causeway", &mut script);
    String::from_utf8_lossy(&script).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::CausewayCli;
    use clap::{CommandFactory, ValueEnum};

    #[test]
    fn every_shell_completes_the_commands() {
        for &shell in Shell::value_variants() {
            let script = script(shell, CausewayCli::command());
            for word in ["gateway", "invite", "completions"] {
                assert!(script.contains(word), "{shell}: {word}");
            }
        }
    }
}
