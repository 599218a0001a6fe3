//! Enforces the gateway's limit on documents per request. They are counted before parsing, which is
//! much slower.

use crate::error::CliError;
use anyhow::Result;
use causeway_api::MAX_DOCUMENTS;

/// Fails if `count` exceeds the gateway's limit.
pub(super) fn check(count: usize) -> Result<()> {
    if count <= MAX_DOCUMENTS {
        return Ok(());
    }
    let message = format!("{count} documents exceed the limit of {MAX_DOCUMENTS} per request");
    Err(CliError::new("too-large", message)
        .fix("apply them in smaller batches, a few files at a time")
        .into())
}

/// A lower bound on the number of documents in `text`. At the start of a line, `---` and `...` are
/// never content (YAML 1.2.2, section 9.1.2).
pub(super) fn min_document_count(text: &str) -> usize {
    let mut count = 0;
    let mut open = false;
    for line in text.lines() {
        let marker = ["---", "..."].iter().find_map(|marker| line.strip_prefix(marker));
        let content = match marker.filter(|rest| rest.is_empty() || rest.starts_with([' ', '\t'])) {
            Some(rest) => {
                open = false;
                rest
            }
            None => line,
        };
        let has_content =
            !content.trim_start().is_empty() && !content.trim_start().starts_with(['#', '%']);
        if has_content && !open {
            count += 1;
            open = true;
        }
    }
    count
}

#[cfg(test)]
mod tests {
    use super::super::yaml_tree::read;
    use super::*;

    #[test]
    fn the_document_count_matches_the_parser() {
        for text in [
            "",
            "# nothing\n",
            "kind: A",
            "---\nkind: A\n---\n# b\nkind: B\n---\n",
            "kind: A\n...\n---\nkind: B\nspec: |\n  ---\n  x\n",
            "--- { kind: A }\n--- { kind: B }\n",
        ] {
            assert_eq!(min_document_count(text), read(text).unwrap().len(), "{text}");
        }
        assert_eq!(min_document_count("[{ kind: A }, { kind: B }]"), 1, "a list may have more");
    }

    #[test]
    fn too_many_documents_are_refused_with_a_fix() {
        assert!(check(MAX_DOCUMENTS).is_ok());
        let failure = check(MAX_DOCUMENTS + 1).unwrap_err().downcast::<CliError>().unwrap();
        assert!(
            failure.message.starts_with("50001 documents") && failure.fixes.len() == 1,
            "{failure:?}"
        );
    }
}
