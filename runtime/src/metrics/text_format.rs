//! The Prometheus text format 0.0.4, and the choice between it and OpenMetrics.

use std::fmt::Write;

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

/// Converts the output of the OpenMetrics encoder. Samples stay the same, but the comments of the
/// text format name them in full, and it has no `info` type, units or end marker.
pub(super) fn from_open_metrics(open_metrics: &str) -> String {
    let mut text = String::with_capacity(open_metrics.len());
    let mut help = "";
    for line in open_metrics.lines() {
        if let Some(rest) = line.strip_prefix("# HELP ") {
            help = rest.split_once(' ').map_or("", |(_, help)| help);
        } else if let Some(rest) = line.strip_prefix("# TYPE ") {
            let (name, kind) = rest.split_once(' ').unwrap_or((rest, "unknown"));
            let (suffix, kind) = match kind {
                "counter" => ("_total", kind),
                "info" => ("_info", "gauge"),
                "gauge" | "histogram" => ("", kind),
                _ => ("", "untyped"),
            };
            // writing to a String cannot fail
            let _ = writeln!(text, "# HELP {name}{suffix} {help}\n# TYPE {name}{suffix} {kind}");
        } else if !line.starts_with('#') {
            text.push_str(line);
            text.push('\n');
        }
    }
    text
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
        assert_eq!(from_open_metrics(given), expected);
    }
}
