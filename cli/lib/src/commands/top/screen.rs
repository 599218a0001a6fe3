//! Takes over the terminal window, and restores it afterwards.

use crate::output::is_capable_terminal;
use crate::stop_request::StopRequest;
use anyhow::{Context, Result};
use rustix::termios::{self, LocalModes, OptionalActions, SpecialCodeIndex, Termios};
use std::io::{Read, Write, stdin, stdout};

/// Switches to the alternate screen, hides the cursor, and turns off line wrapping.
const ENTER: &str = "\u{1b}[?1049h\u{1b}[?25l\u{1b}[?7l";
const LEAVE: &str = "\u{1b}[?7h\u{1b}[?25h\u{1b}[?1049l";
/// The height of a terminal that does not report one.
const DEFAULT_ROWS: u16 = 24;

/// The terminal window, until this is dropped.
#[derive(Debug)]
pub(super) struct FullScreen {
    /// The earlier settings of standard input, if it is a terminal.
    input: Option<Termios>,
}

impl FullScreen {
    /// Returns `None` if standard output is not a terminal. The key `q` triggers `stop`.
    pub(super) fn open(stop: &StopRequest) -> Result<Option<Self>> {
        if !is_capable_terminal(&stdout()) {
            return Ok(None);
        }
        let screen = Self { input: termios::tcgetattr(stdin()).ok() };
        if let Some(mut input) = screen.input.clone() {
            input.local_modes -= LocalModes::ICANON | LocalModes::ECHO;
            input.special_codes[SpecialCodeIndex::VMIN] = 1;
            // These keys would leave the shell on the alternate screen.
            input.special_codes[SpecialCodeIndex::VSUSP] = 0;
            input.special_codes[SpecialCodeIndex::VQUIT] = 0;
            termios::tcsetattr(stdin(), OptionalActions::Now, &input)?;
            let stop = stop.sender.clone();
            std::thread::Builder::new().name("keys".into()).spawn(move || {
                if stdin().lock().bytes().map_while(Result::ok).any(|key| key == b'q') {
                    let _ = stop.try_send(());
                }
            })?;
        }
        write(ENTER)?;
        Ok(Some(screen))
    }

    /// The current height of the window.
    pub(super) fn rows(&self) -> usize {
        let rows = termios::tcgetwinsize(stdout()).map_or(0, |size| size.ws_row);
        usize::from(if rows == 0 { DEFAULT_ROWS } else { rows })
    }

    /// Replaces the contents of the window.
    pub(super) fn draw(&self, text: &str) -> Result<()> {
        let columns = termios::tcgetwinsize(stdout()).map_or(0, |size| size.ws_col);
        // The last column stays empty, because erasing the rest of the window includes it.
        let width = usize::from(columns.checked_sub(1).unwrap_or(u16::MAX));
        let lines: Vec<_> = text.lines().take(self.rows()).map(|line| cut(line, width)).collect();
        write(&format!("\u{1b}[H\u{1b}[K{}\u{1b}[J", lines.join("\n\u{1b}[K")))
    }
}

/// Keeps the first `width` characters of `line`, and all of its colour sequences.
fn cut(line: &str, width: usize) -> String {
    let mut shown = 0;
    let mut is_in_sequence = false;
    let is_kept = |c: &char| {
        if is_in_sequence || *c == '\u{1b}' {
            is_in_sequence = *c != 'm';
            return true;
        }
        shown += 1;
        shown <= width
    };
    line.chars().filter(is_kept).collect()
}

impl Drop for FullScreen {
    fn drop(&mut self) {
        let _ = write(LEAVE);
        if let Some(input) = &self.input {
            let _ = termios::tcsetattr(stdin(), OptionalActions::Now, input);
        }
    }
}

fn write(text: &str) -> Result<()> {
    let mut stdout = stdout().lock();
    let written = stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush());
    written.context("cannot write to the terminal")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_line_is_cut_and_keeps_its_colours() {
        assert_eq!(cut("\u{1b}[1;31mpayments\u{1b}[0m", 4), "\u{1b}[1;31mpaym\u{1b}[0m");
        assert_eq!(cut("web", 4), "web");
    }
}
