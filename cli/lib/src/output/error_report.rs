//! Prints errors as `error:`, `cause:` and `try:` lines on standard error and selects the exit
//! code.

use crate::error::CliError;
use crate::output::{self, OutputClosed, labeled};
use anyhow::Error;
use causeway_runtime::config::mask_tokens;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use std::process::ExitCode;

/// Prints the error and returns the exit code: 2 for a usage error, otherwise 1.
pub(crate) fn report_error(error: &Error) -> ExitCode {
    let (text, code) = message_and_code(error);
    output::note(&mask_tokens(&text));
    ExitCode::from(code)
}

/// Prints help or a usage error. clap does that, with its colors, unless the error quotes a token.
pub(crate) fn report_usage(mut usage: clap::Error) -> ExitCode {
    if std::env::args_os().any(|word| word.as_encoded_bytes().starts_with(b"--otlp-header")) {
        mask_stray_word(&mut usage);
    }
    let text = usage.to_string();
    if !usage.use_stderr() || mask_tokens(&text) == text {
        usage.exit();
    }
    report_error(&usage.into())
}

/// Hides an unexpected word, which may be the secret of an unquoted `authorization=Bearer SECRET`.
fn mask_stray_word(usage: &mut clap::Error) {
    let kind = match usage.kind() {
        ErrorKind::UnknownArgument => ContextKind::InvalidArg,
        _ => ContextKind::InvalidSubcommand,
    };
    if usage.get(kind).is_some_and(|word| !word.to_string().starts_with('-')) {
        usage.insert(kind, ContextValue::String("***".to_owned()));
        let tip = "quote a value of --otlp-header that contains spaces".into();
        usage.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip]));
    }
}

/// Returns the text for standard error and the exit code.
fn message_and_code(error: &Error) -> (String, u8) {
    if error.is::<OutputClosed>() {
        // The reader closed the pipe, as `head` does.
        return (String::new(), 0);
    }
    match error.downcast_ref::<clap::Error>() {
        Some(usage) => (usage.to_string(), 2),
        None => (describe(error), 1),
    }
}

/// Formats the outermost message, each distinct cause, and the suggested fixes.
fn describe(error: &Error) -> String {
    let mut lines = Vec::new();
    let mut fixes = Vec::new();
    let mut printed = String::new();
    for link in error.chain() {
        let text = link.to_string();
        // Many errors repeat their source's text in their own.
        if !printed.contains(&text) {
            lines.push(labeled(if lines.is_empty() { "error: " } else { "cause: " }, &text));
            printed.push_str(&text);
        }
        if let Some(failure) = link.downcast_ref::<CliError>() {
            lines.extend(failure.causes.iter().map(|cause| labeled("cause: ", cause)));
            lines.push(labeled("reason: ", failure.reason.as_str()));
            fixes.extend(failure.fixes.iter().map(|fix| labeled("try: ", fix)));
        }
    }
    lines.append(&mut fixes);
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use anyhow::anyhow;

    #[test]
    fn an_error_shows_causes_and_fixes() {
        let failure = CliError::new("refused", "cannot reach https://h:1")
            .cause("nothing listens")
            .fix("start it");
        let text = describe(&Error::new(failure).context("the link was not made"));
        let expected = "error: the link was not made\ncause: cannot reach https://h:1\ncause: \
            nothing listens\nreason: refused\ntry: start it";
        assert_eq!(text, expected);
    }

    #[test]
    fn a_cause_is_not_printed_twice() {
        let source = std::io::Error::other("disk on fire");
        let text = describe(&Error::new(source).context("cannot write x: disk on fire"));
        assert_eq!(text, "error: cannot write x: disk on fire");
    }

    #[test]
    fn multiline_errors_are_indented_and_control_characters_replaced() {
        assert_eq!(describe(&anyhow!("one\ntwo\u{1b}[31m")), "error: one\n       two?[31m");
    }

    #[test]
    fn an_unquoted_header_value_is_not_printed() {
        use clap::Parser;
        for command in ["gateway", "sidecar"] {
            for (word, is_printed) in [("hunter2", false), ("--misspelled", true)] {
                let words = ["causeway", command, "--otlp-header", "a=Bearer", word];
                let mut usage = crate::args::CausewayCli::try_parse_from(words).err().unwrap();
                mask_stray_word(&mut usage);
                assert_eq!(usage.to_string().contains(word), is_printed, "{usage}");
            }
        }
    }

    #[test]
    fn exit_codes() {
        assert_eq!(message_and_code(&Error::new(OutputClosed)), (String::new(), 0));
        assert_eq!(message_and_code(&anyhow!("x")), ("error: x".into(), 1));
        let usage = clap::Command::new("causeway").error(ErrorKind::ArgumentConflict, "no");
        let (text, code) = message_and_code(&usage.into());
        assert!(code == 2 && text.starts_with("error: no"), "{text}");
    }
}
