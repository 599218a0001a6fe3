//! Builds trees from YAML events, with kubectl's rules for keys, aliases and merges.

use super::super::whitespace::space_name;
use super::super::yaml_tree::{YamlContent, YamlNode, YamlSyntaxError};
use super::scalar;
use serde_json::Value;
use serde_saphyr::granit_parser::{
    ErrorKind, Event, Parser, ScalarStyle, ScanError, Span, StrInput, StructureStyle, Tag, options,
};
use std::collections::BTreeMap;

/// Maximum nesting. The schemas in CustomResourceDefinitions have several dozen levels.
const MAX_DEPTH: usize = 200;
/// What `!!` stands for.
const STANDARD_TAGS: &str = "tag:yaml.org,2002:";

/// Parses `text`, which follows `lines_before` lines of its file. The bytes that anchors and
/// aliases copy are deducted from `budget`.
pub(super) fn parse(
    text: &str,
    lines_before: u64,
    budget: &mut usize,
) -> Result<Vec<YamlNode>, YamlSyntaxError> {
    if let Some((line, _)) = (1..).zip(text.lines()).find(|(_, line)| has_unclear_break(line)) {
        let cause = "found a line separator (U+2028 or U+2029) next to white space: remove it, \
            write it as \\u2028 or \\u2029 in double quotes, or use JSON";
        return Err(YamlSyntaxError::at(lines_before + line, cause));
    }
    let text = &to_yaml_1_2(text);
    let options = options! { emit_anchor_events: true };
    let events = Parser::new_from_str_with_options(text, options);
    let anchors = BTreeMap::new();
    ManifestParser { text, events, span: Span::default(), lines_before, anchors, budget }
        .documents()
}

/// Whether `line` has a character that ends lines only in YAML 1.1, in a place where that matters.
fn has_unclear_break(line: &str) -> bool {
    let is_visible = |c: char| c != ' ' && c != '\t';
    line.match_indices(['\u{2028}', '\u{2029}']).any(|(at, found)| {
        !line[..at].ends_with(is_visible) || !line[at + found.len()..].starts_with(is_visible)
    })
}

/// Rewrites what only YAML 1.1 allows: U+0085 as a line break, and the last item of `[-f, -]`.
fn to_yaml_1_2(text: &str) -> String {
    let mut text = text.replace('\u{85}', "\n");
    if !text.ends_with('\n') {
        text.push('\n');
    }
    let is_dash =
        |error: &ScanError| *error.kind() == ErrorKind::PlainScalarStartsWithDashFlowIndicator;
    let find_dash = |text: &str| {
        ["-,", "-]", "-}"].iter().find(|end| text.contains(**end))?;
        let error = Parser::new_from_str(text).find_map(Result::err).filter(is_dash)?;
        error.marker().byte_offset().filter(|at| text.get(*at..=*at) == Some("-"))
    };
    while let Some(at) = find_dash(&text) {
        text.replace_range(at..=at, "'-'");
    }
    text
}

struct ManifestParser<'a> {
    text: &'a str,
    events: Parser<'a, StrInput<'a>>,
    /// The position of the latest event.
    span: Span,
    lines_before: u64,
    anchors: BTreeMap<usize, YamlNode>,
    budget: &'a mut usize,
}

impl<'a> ManifestParser<'a> {
    fn documents(mut self) -> Result<Vec<YamlNode>, YamlSyntaxError> {
        let mut documents = Vec::new();
        while let Some(start) = self.next()? {
            if matches!(start, Event::DocumentStart { explicit: false, .. })
                && !documents.is_empty()
            {
                return Err(self.error("kubectl ignores what follows `...`: replace it with `---`"));
            }
            while let Some(event) = self.next()? {
                let node = self.value(event, 0)?;
                match node.content {
                    YamlContent::Scalar(Value::Null) => {}
                    YamlContent::List(items) => documents.extend(items),
                    _ => documents.push(node),
                }
            }
        }
        Ok(documents)
    }

    /// The start of the next document or node. `None` at the end of what encloses it.
    fn next(&mut self) -> Result<Option<Event<'a>>, YamlSyntaxError> {
        for next in &mut self.events {
            let (event, span) = next.map_err(|error| {
                YamlSyntaxError::at(self.lines_before + error.marker().line() as u64, error.info())
            })?;
            self.span = span;
            match event {
                Event::DocumentEnd { .. }
                | Event::SequenceEnd { .. }
                | Event::MappingEnd { .. } => break,
                Event::DocumentStart { .. } => return Ok(Some(event)),
                // kubectl ends the name there.
                Event::Anchor { name, .. } if name.contains([':', '?']) => {
                    let line = self.lines_before + span.start.line() as u64;
                    return Err(YamlSyntaxError::at(line, "remove : and ? from the anchor's name"));
                }
                _ if event.is_node() => return Ok(Some(event)),
                _ => {}
            }
        }
        Ok(None)
    }

    fn line(&self) -> u64 {
        self.lines_before + self.span.start.line() as u64
    }

    fn error(&self, cause: impl Into<String>) -> YamlSyntaxError {
        YamlSyntaxError::at(self.line(), cause)
    }

    /// Reads a node that is not a key.
    fn value(&mut self, event: Event<'_>, depth: usize) -> Result<YamlNode, YamlSyntaxError> {
        let mut node = self.node(event, depth)?;
        if let YamlContent::Scalar(value) = &mut node.content {
            scalar::drop_zero_fraction(value);
        }
        Ok(node)
    }

    fn node(&mut self, event: Event<'_>, depth: usize) -> Result<YamlNode, YamlSyntaxError> {
        if depth > MAX_DEPTH {
            return Err(self.error(format!("more than {MAX_DEPTH} levels of nesting")));
        }
        let line = self.line();
        let anchor = event.anchor_id();
        let alias = event.alias_id();
        let content = match event {
            Event::Scalar { value, style, tag, .. } => {
                YamlContent::Scalar(self.scalar(&value, style, tag.as_deref())?)
            }
            Event::SequenceStart { style, .. } => {
                let mut items = Vec::new();
                while let Some(event) = self.next_in(style)? {
                    items.push(self.value(event, depth + 1)?);
                }
                YamlContent::List(items)
            }
            Event::MappingStart { style, .. } => self.mapping(style, depth + 1)?,
            _ => match alias.and_then(|alias| self.anchors.get(&alias)) {
                Some(node) => node.content.clone(),
                None => return Err(self.error("an alias cannot be part of its own anchor")),
            },
        };
        let node = YamlNode { line, content };
        if anchor.or(alias).is_some() && charge(&node, depth, self.budget).is_none() {
            return Err(self.error("the aliases expand to too much data: use fewer of them"));
        }
        self.anchors.extend(anchor.map(|anchor| (anchor, node.clone())));
        Ok(node)
    }

    /// Like [`Self::next`], but refuses `[?a]` and `[a:]`, which kubectl splits up differently.
    fn next_in(&mut self, style: StructureStyle) -> Result<Option<Event<'a>>, YamlSyntaxError> {
        let event = self.next()?;
        if style == StructureStyle::Flow
            && let Some(event) = &event
            && let Some((text, ScalarStyle::Plain { .. })) = event.scalar()
            && let Some(rest) = self.span.end.byte_offset().and_then(|end| self.text.get(end..))
            && (text.starts_with('?')
                || (text.starts_with(':')
                    && (event.anchor_id().is_some() || event.tag().is_some()))
                || matches!(rest.get(..2), Some(":," | ":]" | ":}")))
        {
            return Err(self
                .error("inside [] or {}, a ? or : at the edge of a text is ambiguous: quote it"));
        }
        Ok(event)
    }

    fn scalar(
        &self,
        text: &str,
        style: ScalarStyle,
        tag: Option<&Tag>,
    ) -> Result<Value, YamlSyntaxError> {
        match tag.map(|tag| tag.suffix_in_namespace(STANDARD_TAGS).unwrap_or_default()) {
            // The value is not shown, because it could be a secret.
            Some(name) => scalar::tagged(&name, text).ok_or_else(|| {
                self.error(format!("the value is not a valid !!{name}: correct or remove the tag"))
            }),
            None if matches!(style, ScalarStyle::Plain { .. }) => scalar::plain(text)
                .ok_or_else(|| self.error(format!("{text} is not a finite number: quote it"))),
            None => Ok(text.into()),
        }
    }

    /// Later entries replace earlier ones, even if they come from a merge.
    fn mapping(
        &mut self,
        style: StructureStyle,
        depth: usize,
    ) -> Result<YamlContent, YamlSyntaxError> {
        let mut fields = BTreeMap::new();
        while let Some(event) = self.next_in(style)? {
            let line = self.line();
            let is_merge = is_merge_key(&event);
            let key = self.key(event, depth)?;
            let Some(event) = self.next_in(style)? else { break };
            let value = self.value(event, depth)?;
            if !is_merge {
                fields.insert(key, (line, value));
                continue;
            }
            let sources = match value.content {
                YamlContent::List(items) => items,
                _ => vec![value],
            };
            for source in sources.into_iter().rev() {
                let YamlContent::Map(merged) = source.content else {
                    return Err(YamlSyntaxError::at(line, "<< needs a mapping or a list of them"));
                };
                fields.extend(merged.into_iter().map(|(key, line, node)| (key, (line, node))));
            }
        }
        // In reverse order, a path finds the key `app.kubernetes.io/name` before `app`.
        let fields = fields.into_iter().rev().map(|(key, (line, node))| (key, line, node));
        Ok(YamlContent::Map(fields.collect()))
    }

    fn key(&mut self, event: Event<'_>, depth: usize) -> Result<String, YamlSyntaxError> {
        if let Some((text, ScalarStyle::Plain { .. })) = event.scalar()
            && let Some(space) = text.chars().next().and_then(space_name)
        {
            return Err(self.error(format!("a key starts with a {space}: use a plain space")));
        }
        let key = match self.node(event, depth)?.content {
            YamlContent::Scalar(value) => scalar::key(value),
            _ => None,
        };
        key.ok_or_else(|| self.error("a key cannot be null, a list or a mapping: quote it"))
    }
}

fn is_merge_key(event: &Event<'_>) -> bool {
    let Some(("<<", style)) = event.scalar() else { return false };
    event.tag().map_or(matches!(style, ScalarStyle::Plain { .. }), |tag| {
        tag.suffix_in_namespace(STANDARD_TAGS).is_some_and(|name| name == "merge")
    })
}

/// Deducts the size of `node` from `budget`. `None` if it is too large, or too deep at `depth`.
fn charge(node: &YamlNode, depth: usize, budget: &mut usize) -> Option<()> {
    let mut bytes = size_of::<YamlNode>();
    match &node.content {
        _ if depth > MAX_DEPTH => return None,
        YamlContent::Scalar(value) => bytes += value.as_str().map_or(0, str::len),
        YamlContent::List(items) => {
            items.iter().try_for_each(|item| charge(item, depth + 1, budget))?;
        }
        YamlContent::Map(fields) => {
            for (key, _, value) in fields {
                bytes += size_of::<String>() + key.len();
                charge(value, depth + 1, budget)?;
            }
        }
    }
    *budget = budget.checked_sub(bytes)?;
    Some(())
}
