//! Colours, which are used only on a terminal and not if `NO_COLOR` is set.

use std::io::IsTerminal;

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
            Tone::Heading if self.is_enabled => "1",
            Tone::Good if self.is_enabled => "32",
            Tone::Warning if self.is_enabled => "33",
            Tone::Bad if self.is_enabled => "1;31",
            _ => return text.to_owned(),
        };
        format!("\u{1b}[{code}m{text}\u{1b}[0m")
    }
}

/// Whether `stream` is a terminal that understands escape sequences.
pub(crate) fn is_capable_terminal(stream: &impl IsTerminal) -> bool {
    stream.is_terminal() && std::env::var_os("TERM").is_none_or(|name| name != "dumb")
}
