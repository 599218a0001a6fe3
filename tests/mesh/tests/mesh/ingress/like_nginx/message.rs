//! A request or response as it was received.

use std::fmt;

#[derive(Clone, Default, PartialEq)]
pub(super) struct Message {
    pub(super) first_line: String,
    pub(super) headers: Vec<(String, String)>,
    pub(super) body: String,
}

impl Message {
    pub(super) fn from_head(head: &str) -> Self {
        let mut lines = head.trim_end().lines();
        let first_line = lines.next().unwrap_or_default().trim_end().to_owned();
        let fields = lines.map(|line| line.split_once(':').unwrap());
        let headers = fields.map(|(name, value)| (name.into(), value.trim().into())).collect();
        Self { first_line, headers, body: String::new() }
    }

    /// The final response in the output of `curl --include`.
    pub(super) fn from_curl(output: &str) -> Self {
        let (head, body) = output.split_once("\r\n\r\n").unwrap();
        if head.split_whitespace().nth(1) == Some("100") {
            return Self::from_curl(body);
        }
        Self { body: body.to_owned(), ..Self::from_head(head) }
    }

    pub(super) fn values(&self, name: &str) -> Vec<&str> {
        let found = self.headers.iter().filter(|(other, _)| other.eq_ignore_ascii_case(name));
        found.map(|(_, value)| value.as_str()).collect()
    }

    pub(super) fn remove(&mut self, is_chosen: impl Fn(&str) -> bool) {
        self.headers.retain(|(name, _)| !is_chosen(&name.to_lowercase()));
    }

    pub(super) fn remove_all(&mut self, names: &[&str]) {
        self.remove(|name| names.contains(&name));
    }

    /// The parts that differ. The order of headers only counts among those with one name.
    pub(super) fn differences(&self, other: &Self) -> Vec<String> {
        let mut parts = Vec::new();
        if self.first_line != other.first_line {
            parts.push("first line".to_owned());
        }
        if self.body != other.body {
            parts.push("body".to_owned());
        }
        for (name, _) in self.headers.iter().chain(&other.headers) {
            if self.values(name) != other.values(name) {
                parts.push(name.to_lowercase());
            }
        }
        parts.sort();
        parts.dedup();
        parts
    }
}

impl fmt::Debug for Message {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:.300}", self.first_line)?;
        for (name, value) in &self.headers {
            write!(formatter, " | {name}: {value:.60}")?;
        }
        write!(formatter, " | {} bytes", self.body.len())
    }
}
