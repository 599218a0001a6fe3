//! Converts the `match` list of an HTTP route.

use super::paths::PathSet;
use super::pattern::{escape, pattern};
use crate::fields::UnreadFields;
use crate::finding::ObjectFindings;
use causeway_model::route::{AbsolutePath, HeaderMatch, HttpMethod, QueryMatch, ValueMatch};
use serde_json::{Map, Value, json};

/// Advice for a match field that routes do not support.
const UNSUPPORTED_MATCH: &str = "routes cannot match on this, and dropping it would match other \
    requests: write this route by hand";

/// Conditions that a request must all meet.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct ConvertedMatch {
    pub(super) path: Option<PathSet>,
    pub(super) method: Option<HttpMethod>,
    pub(super) headers: Vec<HeaderMatch>,
    pub(super) query: Vec<QueryMatch>,
}

impl ConvertedMatch {
    /// Whether every request matches.
    pub(super) fn is_any(&self) -> bool {
        *self == Self::default()
    }

    /// The form used in a route.
    pub(super) fn to_json(&self) -> Value {
        let mut fields = Map::new();
        if let Some(path) = &self.path {
            fields.insert("path".to_owned(), path.to_json());
        }
        if let Some(method) = &self.method {
            fields.insert("method".to_owned(), json!(method));
        }
        if !self.headers.is_empty() {
            fields.insert("headers".to_owned(), json!(self.headers));
        }
        if !self.query.is_empty() {
            fields.insert("queryParams".to_owned(), json!(self.query));
        }
        Value::Object(fields)
    }
}

/// Requests that are excluded from a match and fall through to later rules.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum MatchException {
    /// Those with this header.
    Header(HeaderMatch),
    /// Those for this path.
    Path(AbsolutePath),
}

/// One of a rule's alternative matches.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct MatchCondition {
    /// The port to match; `None` for all.
    pub(super) port: Option<u16>,
    pub(super) test: ConvertedMatch,
    pub(super) exceptions: Vec<MatchException>,
}

/// What a rule does with a path prefix.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PrefixUse {
    Match,
    /// It also replaces the prefix, which must then match whole segments.
    Rewrite,
}

/// An Istio `StringMatch`.
#[derive(Clone, Copy, Debug, PartialEq)]
enum IstioStringMatch<'a> {
    Any,
    Exact(&'a str),
    Prefix(&'a str),
    Regex(&'a str),
}

/// Converts the match at `path`. It may need several conditions.
pub(super) fn conditions(
    value: &Value,
    path: &str,
    prefixes: PrefixUse,
    findings: &mut ObjectFindings<'_>,
) -> Vec<MatchCondition> {
    let mut fields = UnreadFields::new(value, path, findings);
    fields.texts("gateways", findings);
    let port = fields.number("port", findings).and_then(|port| u16::try_from(port).ok());
    let headers = headers(&mut fields, "headers", findings);
    let without = self::headers(&mut fields, "withoutHeaders", findings);
    let query = query(&mut fields, findings);
    let methods = methods(&mut fields, findings);
    let paths = paths(&mut fields, prefixes, findings);
    for (name, path, value) in fields.rest() {
        match name {
            "name" | "statPrefix" => {
                findings.note(&path, value, "logs and metrics use the name of the rule")
            }
            _ => findings.refuse(&path, value, UNSUPPORTED_MATCH),
        }
    }
    let mut found = Vec::new();
    for (path, excluded) in paths {
        for method in &methods {
            let test = ConvertedMatch {
                path: path.clone(),
                method: method.clone(),
                headers: headers.clone(),
                query: query.clone(),
            };
            let exceptions = without.iter().cloned().map(MatchException::Header);
            let exceptions = exceptions.chain(excluded.clone().map(MatchException::Path)).collect();
            found.push(MatchCondition { port, test, exceptions });
        }
    }
    found
}

/// The paths to match (`None` for all), and one path to exclude.
type PathAlternative = (Option<PathSet>, Option<AbsolutePath>);

fn paths(
    fields: &mut UnreadFields<'_>,
    prefixes: PrefixUse,
    findings: &mut ObjectFindings<'_>,
) -> Vec<PathAlternative> {
    let path = fields.path_of("uri");
    let ignore_case = fields.flag("ignoreUriCase", findings);
    let Some(value) = fields.take("uri") else { return vec![(None, None)] };
    let text = text(value, &path, findings);
    if let IstioStringMatch::Prefix(prefix) = text
        && prefixes == PrefixUse::Rewrite
        && !prefix.ends_with('/')
    {
        let text = format!(
            "with a rewrite it matches only {prefix} and paths below it, not other paths with this \
             prefix"
        );
        findings.note(&path, value, text);
    }
    alternatives(text, ignore_case, prefixes).unwrap_or_else(|mistake| {
        findings.refuse(&path, value, mistake);
        Vec::new()
    })
}

/// Converts a URI match. An Istio prefix need not end at a segment boundary.
fn alternatives(
    text: IstioStringMatch<'_>,
    ignore_case: bool,
    prefixes: PrefixUse,
) -> Result<Vec<PathAlternative>, String> {
    let rewrites = prefixes == PrefixUse::Rewrite;
    let case = if ignore_case { "(?i)" } else { "" };
    let one = |paths| Ok(vec![(Some(paths), None)]);
    match text {
        IstioStringMatch::Any
        | IstioStringMatch::Prefix("" | "/")
        | IstioStringMatch::Regex("" | ".*" | "/.*") => Ok(vec![(None, None)]),
        IstioStringMatch::Regex(regex) => one(PathSet::Pattern(pattern(regex)?)),
        IstioStringMatch::Exact(path) if ignore_case => {
            one(PathSet::Pattern(pattern(&format!("{case}{}", escape(path)))?))
        }
        IstioStringMatch::Exact(path) => {
            one(PathSet::Exact(path.parse().map_err(|error| format!("{error}"))?))
        }
        IstioStringMatch::Prefix(_) if rewrites && ignore_case => {
            Err("a rewritten prefix is matched case-sensitively: write a rule for each spelling"
                .to_owned())
        }
        IstioStringMatch::Prefix(prefix) => {
            match prefix.trim_end_matches('/').parse::<AbsolutePath>() {
                Ok(above) if !ignore_case && prefix.ends_with('/') => {
                    Ok(vec![(Some(PathSet::Below(above.clone())), Some(above))])
                }
                Ok(above) if !ignore_case && rewrites => one(PathSet::Below(above)),
                Ok(above) if !ignore_case => Ok(vec![
                    (Some(PathSet::Below(above.clone())), None),
                    (Some(PathSet::Longer(above)), None),
                ]),
                Err(error) if rewrites => Err(error.to_string()),
                _ => one(PathSet::Pattern(pattern(&format!("{case}{}.*", escape(prefix)))?)),
            }
        }
    }
}

fn text<'a>(
    value: &'a Value,
    path: &str,
    findings: &mut ObjectFindings<'_>,
) -> IstioStringMatch<'a> {
    let mut fields = UnreadFields::new(value, path, findings);
    let exact = fields.text("exact", findings).map(IstioStringMatch::Exact);
    let prefix = fields.text("prefix", findings).map(IstioStringMatch::Prefix);
    let regex = fields.text("regex", findings).map(IstioStringMatch::Regex);
    fields.refuse_rest("write exact, prefix or regex", findings);
    exact.or(prefix).or(regex).unwrap_or(IstioStringMatch::Any)
}

/// Converts a string match on a value. An empty prefix or regex tests for presence.
fn test(text: IstioStringMatch<'_>) -> Result<ValueMatch, String> {
    Ok(match text {
        IstioStringMatch::Any | IstioStringMatch::Prefix("") | IstioStringMatch::Regex("") => {
            ValueMatch::Present
        }
        IstioStringMatch::Exact(value) => ValueMatch::Exact(value.to_owned()),
        IstioStringMatch::Prefix(prefix) => {
            ValueMatch::Pattern(pattern(&format!("{}.*", escape(prefix)))?)
        }
        IstioStringMatch::Regex(regex) => ValueMatch::Pattern(pattern(regex)?),
    })
}

fn headers(
    fields: &mut UnreadFields<'_>,
    field: &str,
    findings: &mut ObjectFindings<'_>,
) -> Vec<HeaderMatch> {
    let mut found = Vec::new();
    for (name, path, value) in
        fields.fields(field, findings).into_iter().flat_map(UnreadFields::rest)
    {
        if matches!(name, "uri" | "scheme" | "method" | "authority") {
            findings.note(&path, value, "Istio also ignores a header with this name");
            continue;
        }
        let text = match text(value, &path, findings) {
            IstioStringMatch::Exact("") => IstioStringMatch::Any,
            text => text,
        };
        match (name.parse(), test(text)) {
            (Ok(name), Ok(test)) => found.push(HeaderMatch { name, test }),
            (Err(error), _) => findings.refuse(&path, value, error.to_string()),
            (_, Err(mistake)) => findings.refuse(&path, value, mistake),
        }
    }
    found
}

fn query(fields: &mut UnreadFields<'_>, findings: &mut ObjectFindings<'_>) -> Vec<QueryMatch> {
    let mut found = Vec::new();
    for (name, path, value) in
        fields.fields("queryParams", findings).into_iter().flat_map(UnreadFields::rest)
    {
        match (name.parse(), test(text(value, &path, findings))) {
            (Ok(name), Ok(test)) => found.push(QueryMatch { name, test }),
            (Err(error), _) => findings.refuse(&path, value, error.to_string()),
            (_, Err(mistake)) => findings.refuse(&path, value, mistake),
        }
    }
    found
}

/// Converts a method match; `None` means any method. A regex may be a list of methods.
fn methods(
    fields: &mut UnreadFields<'_>,
    findings: &mut ObjectFindings<'_>,
) -> Vec<Option<HttpMethod>> {
    let path = fields.path_of("method");
    let Some(value) = fields.take("method") else { return vec![None] };
    let methods: Result<Vec<HttpMethod>, _> = match text(value, &path, findings) {
        IstioStringMatch::Any
        | IstioStringMatch::Prefix("")
        | IstioStringMatch::Regex("" | ".*") => return vec![None],
        IstioStringMatch::Exact(method) => method.parse().map(|method| vec![method]),
        IstioStringMatch::Regex(list) => {
            let list = list.trim_start_matches(['^', '(']).trim_end_matches(['$', ')']);
            list.split('|').map(str::parse).collect()
        }
        IstioStringMatch::Prefix(_) => Ok(Vec::new()),
    };
    match methods {
        Ok(methods) if !methods.is_empty() && methods.iter().all(is_plain) => {
            methods.into_iter().map(Some).collect()
        }
        _ => {
            findings.refuse(&path, value, "list the exact methods, for example regex: GET|HEAD");
            Vec::new()
        }
    }
}

/// Whether it is a literal name. Valid method names may contain regex metacharacters.
fn is_plain(method: &HttpMethod) -> bool {
    method.as_str().bytes().all(|b| b.is_ascii_uppercase() || b == b'-')
}
