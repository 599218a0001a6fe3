//! The query parameters that an authorization server sets or removes.

use http::Uri;
use http::uri::PathAndQuery;

/// As in Envoy, names and values are given in their encoded form, and removals come last.
#[derive(Default)]
pub(super) struct QueryEdits {
    pub(super) set: Vec<(String, String)>,
    pub(super) remove: Vec<String>,
}

impl QueryEdits {
    /// The edited target of `uri`. `None` if there are no edits. Other parameters stay as they are.
    pub(super) fn apply(&self, uri: &Uri) -> Option<PathAndQuery> {
        if self.set.is_empty() && self.remove.is_empty() {
            return None;
        }
        let removed: Vec<_> = self.remove.iter().map(|name| decoded_name(name)).collect();
        let replaced: Vec<_> = self.set.iter().map(|(name, _)| decoded_name(name)).collect();
        let given = uri.query().unwrap_or_default().split('&');
        let kept = given.filter(|pair| !pair.is_empty() && !replaced.contains(&decoded_name(pair)));
        let added = self.set.iter().map(|(name, value)| escaped(&format!("{name}={value}")));
        let mut pairs: Vec<_> = kept.map(str::to_owned).chain(added).collect();
        pairs.retain(|pair| !removed.contains(&decoded_name(pair)));
        let separator = if pairs.is_empty() { "" } else { "?" };
        format!("{}{separator}{}", uri.path(), pairs.join("&")).try_into().ok()
    }
}

/// A client must not get past an edit by encoding the name.
fn decoded_name(pair: &str) -> String {
    form_urlencoded::parse(pair.as_bytes()).next().unwrap_or_default().0.into_owned()
}

/// Encodes what cannot stand in one parameter.
fn escaped(pair: &str) -> String {
    let escape = |byte: u8| match byte.is_ascii_graphic() && !b"\"#&<>`".contains(&byte) {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02X}"),
    };
    pair.bytes().map(escape).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_spelling_of_an_edited_parameter_stays() {
        let set = vec![("tenant".to_owned(), "a&b c".to_owned())];
        let edits = QueryEdits { set, remove: vec!["key".to_owned()] };
        let uri = "/p?z=%2f&t%65nant=x&key=1&%6bey&tenant=y&a".parse().unwrap();
        assert_eq!(edits.apply(&uri).unwrap(), "/p?z=%2f&a&tenant=a%26b%20c");
        let edits = QueryEdits { set: Vec::new(), ..edits };
        assert_eq!(edits.apply(&"/p?key=1".parse().unwrap()).unwrap(), "/p");
    }
}
