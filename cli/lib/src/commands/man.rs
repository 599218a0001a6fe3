//! `causeway man`: generates man pages from the same definitions as `--help`.

use anyhow::{Context, Result};
use clap::Command;
use clap_mangen::Man;
use clap_mangen::roff::{Roff, roman};
use std::path::{Path, PathBuf};

const AFTER_HELP: &str = "\
The deb and rpm packages already contain these pages.

Examples:
  causeway man --dir /usr/local/share/man/man1
  causeway man --dir pages && man -l pages/causeway-link-invite.1";

/// Disables hyphenation and justification, which do not suit long flags, and starts the first
/// section. groff 1.23 resets both from `HY` and `AD`.
const LAYOUT_AND_NAME: &str = ".nh\n.nr HY 0\n.ad l\n.ds AD l\n.SH NAME\n";

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct Args {
    /// The directory for the pages; created if it does not exist
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
}

impl Args {
    pub(crate) fn run(&self, command: Command) -> Result<()> {
        let mut command = command.disable_help_subcommand(true);
        // Gives subcommands their full names.
        command.build();
        std::fs::create_dir_all(&self.dir)
            .and_then(|()| write_pages(&command, &self.dir))
            .with_context(|| format!("cannot write man pages to {}", self.dir.display()))
    }
}

/// Writes the page of `command` and those of all its subcommands.
fn write_pages(command: &Command, dir: &Path) -> std::io::Result<()> {
    let man = Man::new(command.clone().after_help(None::<&str>))
        .date(concat!("version ", env!("CARGO_PKG_VERSION")))
        .source("Causeway")
        .manual("Causeway Manual");
    let mut page = Vec::new();
    man.render(&mut page)?;
    if let Some(text) = command.get_after_help() {
        footer(&text.to_string()).to_writer(&mut page)?;
    }
    let page = String::from_utf8_lossy(&page).replacen(".SH NAME\n", LAYOUT_AND_NAME, 1);
    std::fs::write(dir.join(man.get_filename()), page)?;
    command.get_subcommands().try_for_each(|subcommand| write_pages(subcommand, dir))
}

/// Renders a help footer. clap_mangen would join the lines of its examples and tables.
fn footer(text: &str) -> Roff {
    let mut roff = Roff::new();
    for (index, paragraph) in text.split("\n\n").enumerate() {
        let mut lines = paragraph.lines().peekable();
        match lines.next_if(|line| line.ends_with(':') && paragraph.contains('\n')) {
            Some(title) => {
                roff.control("SH", [title.trim_end_matches(':').to_uppercase().as_str()])
            }
            None if index == 0 => roff.control("SH", ["NOTES"]),
            None => roff.control("PP", []),
        };
        for line in lines {
            match line.strip_prefix("  ") {
                Some(line) => roff.control("nf", []).text([roman(line)]).control("fi", []),
                None => roff.text([roman(line)]),
            };
        }
    }
    roff
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::CausewayCli;
    use clap::CommandFactory;
    use std::io::Write;

    fn pages() -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        Args { dir: dir.path().to_owned() }.run(CausewayCli::command()).unwrap();
        dir
    }

    /// Checks the pages of `command` and its subcommands, and returns their number.
    fn check_pages(command: &Command, name: &str, dir: &Path) -> usize {
        let page = std::fs::read_to_string(dir.join(format!("{name}.1"))).unwrap();
        let page = page.replace("\\-", "-");
        assert!(page.contains(&format!("\n.TH {name} 1 ")), "{name}");
        for flag in command
            .get_arguments()
            .filter(|arg| !arg.is_hide_set())
            .filter_map(|arg| arg.get_long())
        {
            assert!(page.contains(&format!("\\fB--{flag}\\fR")), "{name} lacks --{flag}");
        }
        if !command.has_subcommands() {
            assert!(page.contains("\n.SH EXAMPLE"), "{name} has no examples");
        }
        let below = command.get_subcommands().map(|subcommand| {
            let name = format!("{name}-{}", subcommand.get_name());
            assert!(page.contains(&format!("{name}(1)")), "no reference to {name}");
            check_pages(subcommand, &name, dir)
        });
        1 + below.sum::<usize>()
    }

    #[test]
    fn every_command_has_a_page_with_all_its_flags() {
        let dir = pages();
        let count = check_pages(&CausewayCli::command(), "causeway", dir.path());
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), count);
    }

    #[test]
    fn groff_renders_every_page_without_warnings() {
        let dir = pages();
        let pages = std::fs::read_dir(dir.path()).unwrap().map(|page| page.unwrap().path());
        let mut groff = std::process::Command::new("groff");
        let Ok(output) = groff.args(["-man", "-Tutf8", "-ww", "-z"]).args(pages).output() else {
            return writeln!(std::io::stderr(), "SKIPPED manual pages: groff is not installed")
                .unwrap();
        };
        let warnings = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success() && warnings.is_empty(), "{warnings}");
    }

    #[test]
    fn examples_keep_their_lines() {
        let page = footer("Some text.\n\nExamples:\n  causeway a\n  causeway b").to_roff();
        let expected =
            ".SH NOTES\nSome text.\n.SH EXAMPLES\n.nf\ncauseway a\n.fi\n.nf\ncauseway b\n.fi\n";
        assert_eq!(page, expected);
    }
}
