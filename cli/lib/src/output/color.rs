//! Colours, which are used only on a terminal and not if `NO_COLOR` is set.

use std::io::IsTerminal;

const BOLD: &str = "\u{1b}[1m";
const GREEN: &str = "\u{1b}[32m";
const YELLOW: &str = "\u{1b}[33m";
const BOLD_RED: &str = "\u{1b}[1;31m";
const RESET: &str = "\u{1b}[0m";

/// What a piece of output means to the reader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tone {
    Plain,
    Heading,
    Good,
    Warning,
    Bad,
}

/// Whether output is coloured. The default is not.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Palette {
    is_enabled: bool,
}

impl Palette {
    /// The palette for standard output.
    pub(crate) fn for_stdout() -> Self {
        let is_refused = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
        Self { is_enabled: !is_refused && is_capable_terminal(&std::io::stdout()) }
    }

    /// Colours `text`, which must not contain control characters.
    pub(crate) fn paint(self, tone: Tone, text: &str) -> String {
        let code = match tone {
            Tone::Heading if self.is_enabled => BOLD,
            Tone::Good if self.is_enabled => GREEN,
            Tone::Warning if self.is_enabled => YELLOW,
            Tone::Bad if self.is_enabled => BOLD_RED,
            _ => return text.to_owned(),
        };
        format!("{code}{text}{RESET}")
    }

    /// The control sequences that output with this palette may contain.
    pub(super) fn sequences(self) -> &'static [&'static str] {
        match self.is_enabled {
            true => &["\n", "\t", BOLD, GREEN, YELLOW, BOLD_RED, RESET],
            false => &["\n", "\t"],
        }
    }
}

/// Whether `stream` is a terminal that understands escape sequences.
pub(crate) fn is_capable_terminal(stream: &impl IsTerminal) -> bool {
    stream.is_terminal() && std::env::var_os("TERM").is_none_or(|name| name != "dumb")
}
