//! Extracts commands and files from a Markdown page.

use std::fs;
use std::path::{Path, PathBuf};

/// The root of the repository.
pub(super) fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap().to_owned()
}

/// The pages that tests generate. All others are written by hand.
pub(super) const GENERATED: [&str; 5] = [
    "docs/reference/admin-api.md",
    "docs/reference/chart-values.md",
    "docs/reference/cli.md",
    "docs/reference/configuration.md",
    "docs/reference/documents.md",
];

/// The site's table of contents.
pub(super) const SUMMARY: &str = "docs/site/SUMMARY.md";

/// All Markdown files below `directory`, except for build output and hidden directories.
pub(super) fn markdown_files(directory: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory).unwrap().map(Result::unwrap) {
        let path = entry.path();
        let name = entry.file_name().into_string().unwrap();
        let is_skipped = ["target", "node_modules"].contains(&&*name) || name.starts_with('.');
        if entry.file_type().unwrap().is_dir() && !is_skipped {
            files.extend(markdown_files(&path));
        } else if path.extension().is_some_and(|extension| extension == "md") {
            files.push(path);
        }
    }
    files
}

/// The paths of README.md and all hand-written pages below `docs/`, relative to the root.
pub(super) fn paths() -> Vec<String> {
    let relative = |file: &PathBuf| file.strip_prefix(root()).unwrap().display().to_string();
    let mut paths: Vec<String> =
        markdown_files(&root().join("docs")).iter().map(relative).collect();
    paths.retain(|path| path.as_str() != SUMMARY && !GENERATED.contains(&path.as_str()));
    paths.push("README.md".to_owned());
    paths.sort();
    paths
}

/// The test that runs a block, from a `<!-- run by FILE as NAME -->` comment before it.
#[derive(Clone, Debug)]
pub(super) struct Runner {
    pub(super) file: String,
    pub(super) name: String,
}

impl Runner {
    fn parse(line: &str) -> Option<Self> {
        let comment = line.strip_prefix("<!-- run by ")?.strip_suffix(" -->")?;
        let (file, name) = comment.split_once(" as ")?;
        Some(Self { file: file.to_owned(), name: name.to_owned() })
    }
}

/// One command of a `console` block.
#[derive(Clone, Debug)]
pub(super) struct Command {
    /// The shell text, with continuation lines and here-documents.
    pub(super) text: String,
    /// The output lines that the page shows.
    pub(super) output: Vec<String>,
    /// `None` for commands that need nothing but loopback.
    pub(super) runner: Option<Runner>,
}

#[derive(Debug)]
pub(super) struct Page {
    pub(super) commands: Vec<Command>,
    /// The name and content of each YAML block that starts with `# NAME`.
    pub(super) files: Vec<(String, String)>,
}

impl Page {
    pub(super) fn read(path: &str) -> Self {
        Self::parse(&fs::read_to_string(root().join(path)).expect(path))
    }

    fn parse(text: &str) -> Self {
        let mut page = Self { commands: Vec::new(), files: Vec::new() };
        let mut lines = text.lines();
        let mut previous = "";
        while let Some(line) = lines.next() {
            let runner = Runner::parse(std::mem::replace(&mut previous, line));
            let Some(language) = line.trim_start().strip_prefix("```") else {
                assert!(runner.is_none(), "{runner:?} is not followed by a code block");
                continue;
            };
            let block: Vec<&str> = lines.by_ref().take_while(|line| line.trim() != "```").collect();
            match language {
                "console" => page.commands.extend(parse_commands(&block, runner.as_ref())),
                "yaml" => page.files.extend(
                    block[0]
                        .strip_prefix("# ")
                        .map(|name| (name.to_owned(), block.join("\n") + "\n")),
                ),
                "text" | "ini" => {}
                _ => panic!("use a `console` block for commands, so that they are run: {block:?}"),
            }
        }
        page
    }
}

fn parse_commands(block: &[&str], runner: Option<&Runner>) -> Vec<Command> {
    let mut commands: Vec<Command> = Vec::new();
    for &line in block {
        if let Some(text) = line.strip_prefix("$ ") {
            let text = text.to_owned();
            let runner = runner.cloned();
            commands.push(Command { text, output: Vec::new(), runner });
            continue;
        }
        let last = commands.last_mut().expect("a block starts with a prompt");
        let in_here_document = last.text.contains("<<EOF") && !last.text.ends_with("\nEOF");
        if in_here_document || line.starts_with(' ') {
            last.text.extend(["\n", line]);
        } else {
            last.output.push(line.to_owned());
        }
    }
    commands
}

#[test]
fn commands_output_and_files_are_separated() {
    let page = Page::parse(
        "```yaml\n# a.yaml\nkind: A\n```\n\
         ```console\n$ one |\n    two\nshown\n$ cat <<EOF\nbody\nEOF\nbody\n```\n\
         <!-- run by tests/run as last -->\n```console\n$ three\n```\n",
    );
    assert_eq!(page.files, [("a.yaml".to_owned(), "# a.yaml\nkind: A\n".to_owned())]);
    let [one, cat, three] = &page.commands[..] else { panic!("{page:?}") };
    assert_eq!([&one.text, &one.output[0]], ["one |\n    two", "shown"]);
    assert_eq!([&cat.text, &cat.output[0]], ["cat <<EOF\nbody\nEOF", "body"]);
    assert!(one.runner.is_none() && three.runner.as_ref().unwrap().name == "last");
}
