//! An entry as a line in Apache's combined log format.

use super::AccessLogEntry;
use http::HeaderValue;
use std::fmt::{self, Write};
use std::time::SystemTime;
use time::OffsetDateTime;

impl AccessLogEntry {
    /// The line of this entry, which started at `start`, without a line break.
    pub(super) fn combined_line(&self, start: SystemTime) -> Result<String, fmt::Error> {
        let mut line = String::with_capacity(256);
        match (self.src_addr, self.src_instance) {
            (Some(addr), _) => write!(line, "{} - ", addr.ip().to_canonical())?,
            (None, Some((_, instance))) => write!(line, "{instance} - ")?,
            (None, None) => line.push_str("- - "),
        }
        write_or_dash(&mut line, self.src.as_ref())?;
        write_time(&mut line, start.into())?;
        self.write_request_line(&mut line)?;
        write_or_dash(&mut line, self.http.as_ref().and_then(|http| http.status_code()))?;
        line.push(' ');
        let (_, bytes) = self.meter.bytes_to_server_and_client();
        write_or_dash(&mut line, Some(bytes).filter(|bytes| *bytes > 0))?;
        let origin = self.http.as_ref().and_then(|http| http.origin.as_deref());
        let header = |at: usize| origin?[at].as_ref().map(HeaderValue::as_bytes);
        // like the path, without a query
        let referer = header(0).and_then(|url| url.split(|byte| *byte == b'?').next());
        for value in [referer, header(1)] {
            line.push_str(" \"");
            write_escaped(&mut line, value.unwrap_or(b"-"))?;
            line.push('"');
        }
        Ok(line)
    }

    fn write_request_line(&self, line: &mut String) -> fmt::Result {
        let Some(http) = &self.http else {
            write!(line, "\"{} ", self.protocol.to_string().to_ascii_uppercase())?;
            match &self.service {
                Some((service, port)) => write!(line, "{service}:{port}")?,
                None => write_or_dash(line, self.dst_addr)?,
            }
            return line.write_str(" -\" ");
        };
        write!(line, "\"{} ", http.method)?;
        let target = if http.path.is_empty() { http.host.as_deref() } else { Some(&*http.path) };
        write_escaped(line, target.unwrap_or("-").as_bytes())?;
        write!(line, " {:?}\" ", http.version)
    }
}

fn write_or_dash(line: &mut String, value: Option<impl fmt::Display>) -> fmt::Result {
    match value {
        Some(value) => write!(line, "{value}"),
        None => line.write_char('-'),
    }
}

fn write_time(line: &mut String, at: OffsetDateTime) -> fmt::Result {
    let month = at.month().to_string();
    let (hour, minute, second) = at.to_hms();
    let day = at.day();
    let year = at.year();
    write!(line, " [{day:02}/{month:.3}/{year}:{hour:02}:{minute:02}:{second:02} +0000] ")
}

/// Escapes as Apache does, so that a value cannot end its field or the line.
fn write_escaped(line: &mut String, text: &[u8]) -> fmt::Result {
    text.iter().try_for_each(|&byte| match byte {
        b'"' | b'\\' => write!(line, "\\{}", char::from(byte)),
        b' '..=b'~' => line.write_char(char::from(byte)),
        _ => write!(line, "\\x{byte:02x}"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access_log::HttpLogFields;
    use crate::config::{AccessLogConfig, AccessLogFormat};
    use crate::metrics::{SidecarMetrics, TrafficDirection};
    use causeway_runtime::Drain;
    use http::{HeaderMap, Request, StatusCode};
    use std::time::Duration;

    #[test]
    fn requests_and_connections_have_apaches_fields() {
        let metrics = SidecarMetrics::default();
        let (_trigger, drain) = Drain::new();
        let format = Some(AccessLogFormat::Combined);
        metrics.access_log.configure(&AccessLogConfig { format, ..AccessLogConfig::default() });
        let mut entry =
            AccessLogEntry::for_request(TrafficDirection::Outbound, &metrics, drain.guard());
        entry.src_addr = "[::ffff:10.0.0.1]:4000".parse().ok();
        entry.src = "spiffe://iad.mesh/ns/shop/sa/web".parse().ok();
        entry.service = Some(("pay.shop".parse().unwrap(), 80));
        let start = SystemTime::UNIX_EPOCH + Duration::from_secs(1_000_000_000);
        let prefix = "10.0.0.1 - spiffe://iad.mesh/ns/shop/sa/web [09/Sep/2001:01:46:40 +0000]";
        let expected = format!(r#"{prefix} "TCP pay.shop:80 -" - - "-" "-""#);
        assert_eq!(entry.combined_line(start).unwrap(), expected);

        let request = Request::get("/a?key=secret")
            .header("referer", "http://web/b?key=secret")
            .header("user-agent", &b"x\" \\\t\xff"[..]);
        let request = request.body(()).unwrap();
        entry.record_request(HttpLogFields::from_request(&request), request.headers());
        entry.record_response(StatusCode::OK, &HeaderMap::new());
        entry.meter.add_from_mesh(12);
        let expected =
            format!(r#"{prefix} "GET /a HTTP/1.1" 200 12 "http://web/b" "x\" \\\x09\xff""#);
        assert_eq!(entry.combined_line(start).unwrap(), expected);
    }
}
