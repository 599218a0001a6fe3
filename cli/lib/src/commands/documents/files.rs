//! Reads documents from files, directories and standard input.

use super::whitespace::find_zero_width;
use super::yaml_tree::{YamlNode, YamlSyntaxError, read};
use super::{SourceDocument, kubernetes_form, limit, manifests, resource_label};
use crate::error::CliError;
use crate::output;
use anyhow::{Context, Result, anyhow, bail};
use serde_json::Value;
use std::fs;
use std::io::Read;
use std::path::{Path, PathBuf};

/// Maximum total input size. Higher than the gateway's request limit, because comments and `status`
/// are not sent.
const MAX_BYTES: u64 = 64 << 20;
/// Maximum directory depth to search.
const MAX_DEPTH: usize = 16;
/// File extensions searched for in directories.
const EXTENSIONS: [&str; 3] = ["yaml", "yml", "json"];
/// Suggested fix when the input has no documents.
const EXAMPLE_HINT: &str = "see `causeway explain export` for an example";

/// The `--file` flag.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct FileArgs {
    /// A YAML file (documents separated by ---), a JSON file, a directory of such files, or - for
    /// standard input; repeatable
    #[arg(short = 'f', long = "file", value_name = "FILE")]
    paths: Vec<PathBuf>,
}

impl FileArgs {
    /// Whether no file was given.
    pub(crate) fn is_empty(&self) -> bool {
        self.paths.is_empty()
    }

    /// Reads all documents in flag order, and in name order within directories. Reports all files
    /// with invalid YAML together.
    pub(crate) fn read(&self) -> Result<Vec<SourceDocument>> {
        kubernetes_form::convert(parse_documents(&self.texts()?, read, EXAMPLE_HINT)?)
    }

    /// Like [`Self::read`], but for Kubernetes manifests. Suggests `hint` if there are none.
    /// The objects that are `converted` may have no placeholders.
    pub(crate) fn read_manifests(
        &self,
        hint: &str,
        converted: fn(&Value) -> bool,
    ) -> Result<Vec<SourceDocument>> {
        let found = parse_documents(&self.texts()?, manifests::read, hint)?;
        let objects = found.iter().cloned().flat_map(SourceDocument::into_objects);
        let causes: Vec<String> =
            objects.flat_map(|object| invalid_fields(&object, converted)).collect();
        if causes.is_empty() {
            return Ok(found);
        }
        let failure = CliError::new("manifest-invalid", "the manifests have invalid fields");
        Err(failure.causes(causes).into())
    }

    /// Like [`Self::read`], but enforces the gateway's limit on the number of documents.
    pub(crate) fn read_to_send(&self) -> Result<Vec<SourceDocument>> {
        let texts = self.texts()?;
        limit::check(texts.iter().map(|(_, text)| limit::min_document_count(text)).sum())?;
        let found = kubernetes_form::convert(parse_documents(&texts, read, EXAMPLE_HINT)?)?;
        limit::check(found.len())?;
        reject_several_contexts(&found)?;
        Ok(found)
    }

    /// Returns the name and content of each file.
    fn texts(&self) -> Result<Vec<(String, String)>> {
        let mut texts = Vec::new();
        let mut remaining = MAX_BYTES;
        for path in &self.paths {
            if path.as_os_str() == "-" {
                texts.push((
                    "-".to_owned(),
                    text(std::io::stdin(), &mut remaining).context("cannot read standard input")?,
                ));
                continue;
            }
            for file in list_files(path)? {
                let name = file.display().to_string();
                let open = fs::File::open(&file).with_context(|| format!("cannot open {name}"))?;
                texts.push((
                    name.clone(),
                    text(open, &mut remaining).with_context(|| format!("cannot read {name}"))?,
                ));
            }
        }
        Ok(texts)
    }
}

/// Recognizes what `get` prints for several contexts.
fn reject_several_contexts(documents: &[SourceDocument]) -> Result<(), CliError> {
    let is_of_context = |one: &&SourceDocument| {
        one.node.text("context").is_some() && one.node.text("kind").is_none()
    };
    let Some(found) = documents.iter().find(is_of_context) else { return Ok(()) };
    let what = format!("{}: this has the documents of several contexts", found.location(""));
    let fix = "save one file for each: `causeway get all -o yaml --context NAME > NAME.yaml`";
    Err(CliError::new("invalid-documents", what).fix(fix))
}

/// Describes each invalid field of a Kubernetes object, with its file and line. Placeholders only
/// cause a warning, except in the objects that are `converted`.
fn invalid_fields(object: &SourceDocument, converted: fn(&Value) -> bool) -> Vec<String> {
    let value = object.value();
    let mut invalid = Vec::new();
    let fields = manifests::check_field_types(&value);
    if fields.is_empty() && value.get("kind").is_none() {
        output::warn(&format!("{}: not a Kubernetes object: it has no kind", object.location("")));
    }
    for field in fields {
        let label = object.kind_and_name().map(|(kind, name)| resource_label(&kind, &name) + ": ");
        let place = object.location(&field.path);
        let text =
            format!("{place}: {}{} {}", label.unwrap_or_default(), field.path, field.message);
        if field.is_placeholder && !converted(&value) {
            output::warn(&format!("{text}; sidecar settings that depend on it are left out"));
        } else {
            invalid.push(text);
        }
    }
    invalid
}

fn parse_documents(
    texts: &[(String, String)],
    read: fn(&str) -> Result<Vec<YamlNode>, YamlSyntaxError>,
    hint: &str,
) -> Result<Vec<SourceDocument>> {
    let mut found = Vec::new();
    let mut errors = Vec::new();
    for (file, text) in texts {
        match read(text) {
            Ok(nodes) => {
                if let Some((line, warning)) = find_zero_width(text) {
                    output::warn(&format!("{file}:{line}: {warning}"));
                }
                let located = |node| SourceDocument { file: file.clone(), node };
                found.extend(nodes.into_iter().map(located));
            }
            Err(error) => {
                let place =
                    error.line.map_or_else(|| file.clone(), |line| format!("{file}:{line}"));
                errors.push(format!("{place}: {}", error.cause));
            }
        }
    }
    if !errors.is_empty() {
        let failure = CliError::new(
            "not-yaml",
            format!("{} of {} files are not valid YAML", errors.len(), texts.len()),
        );
        return Err(failure.causes(errors).into());
    }
    if found.is_empty() {
        let names: Vec<&str> = texts.iter().map(|(name, _)| name.as_str()).collect();
        let failure =
            CliError::new("no-documents", format!("no documents found in {}", names.join(", ")));
        return Err(failure.fix(hint).into());
    }
    Ok(found)
}

/// Reads all of `input` and deducts its size from `remaining`.
fn text(input: impl Read, remaining: &mut u64) -> Result<String> {
    let mut bytes = Vec::new();
    input.take(*remaining + 1).read_to_end(&mut bytes)?;
    let len = bytes.len() as u64;
    if len > *remaining {
        let failure = CliError::new("too-large", format!("the files exceed {MAX_BYTES} bytes"));
        return Err(failure.fix("apply them in smaller batches").into());
    }
    *remaining -= len;
    let text = decode(bytes)?;
    Ok(text.strip_prefix('\u{feff}').map(str::to_owned).unwrap_or(text))
}

/// Decodes UTF-8, or UTF-16 with a byte order mark, which is what `>` writes in Windows PowerShell.
fn decode(bytes: Vec<u8>) -> Result<String> {
    let unit = match bytes[..] {
        [0xff, 0xfe, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] => u16::from_be_bytes,
        _ => {
            return String::from_utf8(bytes).map_err(|error| {
                let valid = &error.as_bytes()[..error.utf8_error().valid_up_to()];
                let line = valid.split(|byte| *byte == b'\n').count();
                anyhow!("line {line} is not valid UTF-8: save the file as UTF-8")
            });
        }
    };
    let (pairs, rest) = bytes.as_chunks();
    let text: Result<String, _> = char::decode_utf16(pairs.iter().copied().map(unit)).collect();
    match text {
        Ok(text) if rest.is_empty() => Ok(text),
        _ => bail!("invalid UTF-16: save the file as UTF-8"),
    }
}

/// Returns `path` if it is a file, or else the document files below it, sorted by name. Skips
/// hidden entries.
fn list_files(path: &Path) -> Result<Vec<PathBuf>> {
    let kind = fs::metadata(path).with_context(|| format!("cannot read {}", path.display()))?;
    if !kind.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let mut files = Vec::new();
    search(path, 0, &mut files)?;
    if files.is_empty() {
        let failure =
            CliError::new("no-documents", format!("no document files found in {}", path.display()));
        return Err(failure.cause("only files ending in .yaml, .yml or .json are read").into());
    }
    Ok(files)
}

fn search(dir: &Path, depth: usize, files: &mut Vec<PathBuf>) -> Result<()> {
    let read_error = || format!("cannot read directory {}", dir.display());
    let mut entries = fs::read_dir(dir)
        .with_context(read_error)?
        .collect::<std::io::Result<Vec<_>>>()
        .with_context(read_error)?;
    entries.sort_by_key(fs::DirEntry::file_name);
    for entry in entries {
        let path = entry.path();
        if entry.file_name().to_string_lossy().starts_with('.') {
            continue;
        }
        // Symlinks to directories could form a cycle, so only symlinks to files are followed.
        if entry.file_type().with_context(read_error)?.is_dir() {
            if depth >= MAX_DEPTH {
                return Err(CliError::new(
                    "too-deep",
                    format!("{} is nested too deeply", path.display()),
                )
                .into());
            }
            search(&path, depth + 1, files)?;
        } else if path
            .extension()
            .is_some_and(|extension| EXTENSIONS.iter().any(|known| extension == *known))
            && path.is_file()
        {
            files.push(path);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(dir: &Path, name: &str, text: &str) {
        let path = dir.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    fn files(paths: &[&Path]) -> FileArgs {
        FileArgs { paths: paths.iter().map(|path| (*path).to_owned()).collect() }
    }

    #[test]
    fn directories_are_read_in_name_order() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["b.yaml", "a/z.yml", "a/a.json", "c.txt", ".hidden.yaml", ".git/x.yaml"] {
            write(dir.path(), name, &format!("{{ \"kind\": \"{name}\" }}"));
        }
        let found = files(&[dir.path(), &dir.path().join("c.txt")]).read().unwrap();
        let kinds: Vec<String> =
            found.iter().map(|found| found.value()["kind"].as_str().unwrap().to_owned()).collect();
        assert_eq!(kinds, ["a/a.json", "a/z.yml", "b.yaml", "c.txt"]);
        assert!(found[2].location("kind").ends_with("b.yaml:1"), "{}", found[2].location("kind"));
    }

    #[test]
    fn unicode_is_decoded_and_other_encodings_are_refused() {
        let read = |bytes: &[u8]| text(bytes, &mut 100).map_err(|error| error.to_string());
        for bytes in [&b"\xef\xbb\xbf\xc3\xa9"[..], b"\xff\xfe\xe9\0", b"\xfe\xff\0\xe9"] {
            assert_eq!(read(bytes).unwrap(), "é");
        }
        assert!(read(b"a\n\xe9").unwrap_err().starts_with("line 2 is not valid UTF-8"));
        assert!(read(b"\xff\xfea").unwrap_err().starts_with("invalid UTF-16"));
    }

    #[test]
    fn every_invalid_file_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["a.yaml", "b.yaml", "c.yaml"] {
            write(dir.path(), name, if name == "b.yaml" { "kind: B" } else { "kind: [\n" });
        }
        let failure = files(&[dir.path()]).read().unwrap_err().downcast::<CliError>().unwrap();
        assert_eq!(failure.causes.len(), 2, "{failure:?}");
        assert!(failure.causes[0].contains("a.yaml:"), "{failure:?}");
    }

    #[test]
    fn documents_of_ten_thousand_services_are_read() {
        let dir = tempfile::tempdir().unwrap();
        let document = |n| format!("---\nkind: Service\nmetadata: {{ name: web-{n}.shop }}\n");
        let status = format!("status: {{ about: {} }}\n", "x".repeat(450));
        let text: String = (0..10_000).map(|n| document(n) + &status).collect();
        assert!(text.len() > 5_000_000);
        write(dir.path(), "all.yaml", &text);
        assert_eq!(files(&[dir.path()]).read().unwrap().len(), 10_000);
    }

    #[test]
    fn empty_and_oversized_input_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let reason = |files: &FileArgs| {
            files
                .read()
                .unwrap_err()
                .downcast::<CliError>()
                .map(|failure| failure.reason.to_string())
        };
        assert_eq!(reason(&files(&[dir.path()])).unwrap(), "no-documents");
        write(dir.path(), "a.yaml", "# nothing\n");
        assert_eq!(reason(&files(&[dir.path()])).unwrap(), "no-documents");
        write(dir.path(), "b.yaml", &"#".repeat(65 << 20));
        assert!(format!("{:#}", files(&[dir.path()]).read().unwrap_err()).contains("exceed"));
        assert!(files(&[&dir.path().join("none")]).read().is_err());
    }
}
