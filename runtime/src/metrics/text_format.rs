//! The Prometheus text format 0.0.4, and the choice between it and OpenMetrics.

use std::fmt::{self, Write};

/// Whether an `Accept` header ranks plain text higher than OpenMetrics.
pub(crate) fn prefers_text(accept: &str) -> bool {
    let quality = |media_type: &str| {
        let of_range = |range: &str| {
            let mut parts = range.split(';').map(str::trim);
            parts.next().filter(|name| name.eq_ignore_ascii_case(media_type))?;
            parts.find_map(|part| part.strip_prefix("q=")).map_or(Some(1.0), |q| q.parse().ok())
        };
        accept.split(',').filter_map(of_range).fold(0.0, f32::max)
    };
    quality("text/plain") > quality("application/openmetrics-text")
}

/// Converts the output of the OpenMetrics encoder line by line. Samples stay the same, but the
/// comments of the text format name them in full, and it has no `info` type, units or end marker.
pub(super) struct TextLineWriter<F> {
    /// Receives each line, without its newline.
    visit: F,
    unfinished: String,
    help: String,
}

impl<F: FnMut(&str)> TextLineWriter<F> {
    pub(super) fn new(visit: F) -> Self {
        Self { visit, unfinished: String::new(), help: String::new() }
    }

    fn finish_line(&mut self) {
        let line = self.unfinished.as_str();
        if let Some(rest) = line.strip_prefix("# HELP ") {
            rest.split_once(' ').map_or("", |(_, help)| help).clone_into(&mut self.help);
        } else if let Some(rest) = line.strip_prefix("# TYPE ") {
            let (name, kind) = rest.split_once(' ').unwrap_or((rest, "unknown"));
            let (suffix, kind) = match kind {
                "counter" => ("_total", kind),
                "info" => ("_info", "gauge"),
                "gauge" | "histogram" => ("", kind),
                _ => ("", "untyped"),
            };
            (self.visit)(&format!("# HELP {name}{suffix} {}", self.help));
            (self.visit)(&format!("# TYPE {name}{suffix} {kind}"));
        } else if !line.starts_with('#') {
            (self.visit)(line);
        }
        self.unfinished.clear();
    }
}

impl<F: FnMut(&str)> Write for TextLineWriter<F> {
    fn write_str(&mut self, mut text: &str) -> fmt::Result {
        while let Some((end, rest)) = text.split_once('\n') {
            self.unfinished.push_str(end);
            self.finish_line();
            text = rest;
        }
        self.unfinished.push_str(text);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_served_only_to_clients_that_prefer_it() {
        let prometheus = "application/openmetrics-text;version=1.0.0;q=0.5,\
            application/openmetrics-text;version=0.0.1;q=0.4,text/plain;version=0.0.4;q=0.3";
        for accept in [prometheus, "", "*/*", "text/plain;q=0", "text/plain;q=high"] {
            assert!(!prefers_text(accept), "{accept}");
        }
        for accept in [
            "Text/Plain",
            "text/plain;version=0.0.4;q=1,*/*;q=0.1",
            "text/plain, application/openmetrics-text; q=0.9",
        ] {
            assert!(prefers_text(accept), "{accept}");
        }
    }

    #[test]
    fn comments_name_the_samples_in_full() {
        let given = "# HELP a_bytes A.\n# TYPE a_bytes counter\n# UNIT a_bytes bytes\n\
            a_bytes_total 1\n# HELP b B b.\n# TYPE b info\nb_info{v=\"# 1\"} 1\n# EOF\n";
        let expected = "# HELP a_bytes_total A.\n# TYPE a_bytes_total counter\na_bytes_total 1\n\
            # HELP b_info B b.\n# TYPE b_info gauge\nb_info{v=\"# 1\"} 1\n";
        let mut lines = Vec::new();
        let mut writer = TextLineWriter::new(|line: &str| lines.push(line.to_owned()));
        let (first, second) = given.split_at(20);
        writer.write_str(first).and_then(|()| writer.write_str(second)).unwrap();
        assert_eq!(lines, expected.lines().collect::<Vec<_>>());
    }
}
