//! Compares and rewrites golden files: one directory per release, one file per sample.
//! The registry's golden tests use this module too.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

/// The subdirectory of the current release. A release that changes the format gets a new
/// subdirectory, and this one is kept.
const PRESENT: &str = "v1";

/// The output that is compared with a golden file.
pub(crate) enum Written {
    /// Bytes, stored as hexadecimal in a `.hex` file.
    Bytes(Vec<u8>),
    /// Text, stored verbatim in a `.txt` file.
    Text(String),
}

/// Checks that a file's content decodes to the sample, and returns the cause if it does not.
type Reader = Box<dyn Fn(&[u8]) -> Result<(), String>>;

/// A sample of data that the process sends or stores.
pub(crate) struct Sample {
    name: String,
    written: Written,
    read: Reader,
}

impl Sample {
    /// A binary sample. `read` checks that bytes from this or an earlier release decode to the same
    /// value.
    pub(crate) fn bytes(
        name: impl Into<String>,
        bytes: impl Into<Vec<u8>>,
        read: impl Fn(&[u8]) -> Result<(), String> + 'static,
    ) -> Self {
        Self { name: name.into(), written: Written::Bytes(bytes.into()), read: Box::new(read) }
    }

    /// A text sample. `read` checks that text from this or an earlier release decodes to the same
    /// value.
    pub(crate) fn text(
        name: impl Into<String>,
        text: impl Into<String>,
        read: impl Fn(&str) -> Result<(), String> + 'static,
    ) -> Self {
        let read = move |bytes: &[u8]| read(std::str::from_utf8(bytes).map_err(|e| e.to_string())?);
        Self { name: name.into(), written: Written::Text(text.into()), read: Box::new(read) }
    }

    /// An append-only list with one item per line.
    pub(crate) fn list(name: impl Into<String>, lines: &[String]) -> Self {
        let text: String = lines.iter().map(|line| format!("{line}\n")).collect();
        let whole = text.clone();
        Self::text(name, text, move |earlier| {
            let grown = earlier.ends_with('\n') && whole.starts_with(earlier);
            grown
                .then_some(())
                .ok_or_else(|| "an item of the list was changed, moved or removed".to_owned())
        })
    }

    fn file(&self) -> String {
        match self.written {
            Written::Bytes(_) => format!("{}.hex", self.name),
            Written::Text(_) => format!("{}.txt", self.name),
        }
    }

    fn content(&self) -> String {
        match &self.written {
            Written::Bytes(bytes) => hex(bytes),
            Written::Text(text) => text.clone(),
        }
    }

    fn check(&self, content: &str) -> Result<(), String> {
        match self.written {
            Written::Bytes(_) => (self.read)(&unhex(content)?),
            Written::Text(_) => (self.read)(content.as_bytes()),
        }
    }
}

/// Formats 32 bytes per line.
fn hex(bytes: &[u8]) -> String {
    let line =
        |line: &[u8]| line.iter().map(|byte| format!("{byte:02x}")).collect::<String>() + "\n";
    bytes.chunks(32).map(line).collect()
}

fn unhex(text: &str) -> Result<Vec<u8>, String> {
    let digits: Vec<u8> = text.bytes().filter(|byte| !byte.is_ascii_whitespace()).collect();
    let byte = |pair: &[u8]| {
        std::str::from_utf8(pair).ok().and_then(|pair| u8::from_str_radix(pair, 16).ok())
    };
    digits.chunks(2).map(byte).collect::<Option<_>>().ok_or_else(|| "not hexadecimal".to_owned())
}

/// The golden files of one crate.
pub(crate) struct Golden {
    root: PathBuf,
    samples: BTreeMap<String, Sample>,
}

impl Golden {
    /// Uses the files under `root`. If `UPDATE_GOLDEN` is set, rewrites the files of the current
    /// release.
    pub(crate) fn new(root: impl Into<PathBuf>, samples: Vec<Sample>) -> Self {
        let count = samples.len();
        let samples: BTreeMap<String, Sample> =
            samples.into_iter().map(|s| (s.file(), s)).collect();
        assert_eq!(samples.len(), count, "two samples have one name");
        let golden = Self { root: root.into(), samples };
        if std::env::var_os("UPDATE_GOLDEN").is_some() {
            golden.rewrite();
        }
        golden
    }

    fn rewrite(&self) {
        let folder = self.root.join(PRESENT);
        fs::create_dir_all(&folder).unwrap();
        for file in files(&folder).iter().filter(|file| !self.samples.contains_key(*file)) {
            fs::remove_file(folder.join(file)).unwrap();
        }
        for (file, sample) in &self.samples {
            fs::write(folder.join(file), sample.content()).unwrap();
        }
    }

    /// Checks that every sample has a golden file that matches the output of this release.
    pub(crate) fn check_written(&self) {
        let folder = self.root.join(PRESENT);
        let wrong = self.samples.iter().filter_map(|(file, sample)| {
            match fs::read_to_string(folder.join(file)) {
                Ok(content) if content == sample.content() => None,
                Ok(content) => {
                    let now = sample.content();
                    let golden = content.trim_end();
                    Some(format!("{file} differs\n  golden {golden}\n  now    {}", now.trim_end()))
                }
                Err(error) => Some(format!("{file}: {error}")),
            }
        });
        let wrong: Vec<String> = wrong.collect();
        assert!(
            wrong.is_empty(),
            "{}\nOther releases would not understand this one: undo the change. Only what was \
             never released may change: then run this test with UPDATE_GOLDEN=1 and look at the \
             difference.",
            wrong.join("\n")
        );
    }

    /// Checks that the golden files of every release decode to their samples. Returns the number of
    /// files.
    pub(crate) fn check_read(&self) -> usize {
        let mut read = 0;
        let mut wrong = Vec::new();
        for release in folders(&self.root) {
            for file in files(&self.root.join(&release)) {
                let content = fs::read_to_string(self.root.join(&release).join(&file)).unwrap();
                let outcome = match self.samples.get(&file) {
                    Some(sample) => sample.check(&content),
                    None => Err("has no sample".to_owned()),
                };
                read += 1;
                wrong.extend(outcome.err().map(|cause| format!("{release}/{file}: {cause}")));
            }
        }
        assert!(wrong.is_empty(), "{}", wrong.join("\n"));
        assert!(read >= self.samples.len(), "only {read} files for {} samples", self.samples.len());
        read
    }
}

fn names(folder: &Path, wanted: impl Fn(&Path) -> bool) -> Vec<String> {
    let entries = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let mut names: Vec<String> = entries
        .filter(|path| wanted(path))
        .map(|path| path.file_name().unwrap().to_str().unwrap().to_owned())
        .collect();
    names.sort();
    names
}

fn folders(root: &Path) -> Vec<String> {
    names(root, Path::is_dir)
}

fn files(folder: &Path) -> Vec<String> {
    names(folder, Path::is_file)
}
