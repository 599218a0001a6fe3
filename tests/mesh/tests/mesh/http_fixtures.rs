//! An HTTP server that echoes request details, and a client that exposes the whole response.

use causeway_test_mesh::{SOON, Service};
use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// How long `/slow` takes.
pub(crate) const SLOW: Duration = Duration::from_secs(2);
/// How long `/steady` takes.
const STEADY: Duration = Duration::from_millis(5);

/// An HTTP server that responds with its tag, the request line and the headers. `/fail` always
/// fails, `/flaky` fails every second request, `/slow` is slow, and `/lame` is slow on `v1-a`. The
/// server tagged `bad` fails every second request to `/half` and is ten times slower at `/late`.
pub(crate) struct Web {
    service: Service,
    asked: Arc<Mutex<BTreeMap<String, usize>>>,
}

impl Web {
    pub(crate) fn start(tag: &'static str) -> Self {
        let asked = Arc::<Mutex<BTreeMap<String, usize>>>::default();
        let counts = Arc::clone(&asked);
        let service = Service::tcp(move |stream| {
            let mut reader = BufReader::new(stream.try_clone()?);
            let mut writer = stream;
            while let Some((line, fields)) = head(&mut reader)? {
                skip_body(&mut reader, &fields)?;
                let path = line
                    .split(' ')
                    .nth(1)
                    .unwrap_or_default()
                    .split('?')
                    .next()
                    .unwrap_or_default();
                let count = {
                    let mut counts = counts.lock().unwrap();
                    let count = counts.entry(path.to_owned()).or_default();
                    *count += 1;
                    *count
                };
                std::thread::sleep(match path {
                    "/slow" => SLOW,
                    "/lame" if tag == "v1-a" => SLOW,
                    "/late" if tag == "bad" => STEADY * 10,
                    "/late" | "/steady" => STEADY,
                    _ => Duration::ZERO,
                });
                let fails = match path {
                    "/fail" => true,
                    "/flaky" => count % 2 == 1 || line.starts_with("POST"),
                    "/half" => tag == "bad" && count % 2 == 1,
                    _ => false,
                };
                let status = if fails { "503 Service Unavailable" } else { "200 OK" };
                let body = format!("{tag}\n{line}\n{}", fields.join("\n"));
                // Use one write. A second one would wait for the ACK of the first.
                let head = format!("HTTP/1.1 {status}\r\nContent-Length: {}\r\n\r\n", body.len());
                writer.write_all((head + &body).as_bytes())?;
            }
            Ok(())
        });
        Self { service, asked }
    }

    pub(crate) fn addr(&self) -> SocketAddr {
        self.service.addr()
    }

    /// The number of requests received for `path`.
    pub(crate) fn asked(&self, path: &str) -> usize {
        self.asked.lock().unwrap().get(path).copied().unwrap_or_default()
    }

    /// Resets the request counts.
    pub(crate) fn forget(&self) {
        self.asked.lock().unwrap().clear();
    }
}

/// Reads the start line and headers of a message. Returns `None` at EOF.
fn head(reader: &mut impl BufRead) -> io::Result<Option<(String, Vec<String>)>> {
    let mut lines = Vec::new();
    loop {
        let mut line = String::new();
        if reader.take(16_384).read_line(&mut line)? == 0 {
            return Ok(None);
        }
        match line.trim_end() {
            "" => break,
            text => lines.push(text.to_owned()),
        }
    }
    let fields = lines.split_off(1.min(lines.len()));
    Ok(lines.pop().map(|line| (line, fields)))
}

fn value<'a>(fields: &'a [String], name: &str) -> &'a str {
    let pairs = fields.iter().filter_map(|field| field.split_once(':'));
    pairs
        .filter(|(key, _)| key.eq_ignore_ascii_case(name))
        .map(|(_, value)| value.trim())
        .next()
        .unwrap_or_default()
}

fn skip_body(reader: &mut impl Read, fields: &[String]) -> io::Result<String> {
    let mut body = vec![0; value(fields, "content-length").parse().unwrap_or_default()];
    reader.read_exact(&mut body)?;
    Ok(String::from_utf8_lossy(&body).into_owned())
}

/// An HTTP response.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) status: u16,
    fields: Vec<String>,
    pub(crate) body: String,
}

impl Answer {
    /// The value of a header, or an empty string if it is missing.
    pub(crate) fn field(&self, name: &str) -> &str {
        value(&self.fields, name)
    }

    /// The reason, if the mesh generated the response.
    pub(crate) fn reason(&self) -> &str {
        self.field("causeway-reason")
    }

    /// The tag of the server that responded.
    pub(crate) fn tag(&self) -> String {
        self.body.lines().next().unwrap_or_default().to_owned()
    }
}

/// A client with one connection.
pub(crate) struct Client {
    reader: BufReader<TcpStream>,
}

impl Client {
    pub(crate) fn new(addr: SocketAddr) -> Self {
        let stream = TcpStream::connect_timeout(&addr, SOON).unwrap();
        stream.set_nodelay(true).unwrap();
        stream.set_read_timeout(Some(SOON)).unwrap();
        Self { reader: BufReader::new(stream) }
    }

    /// Sends `METHOD PATH` with the headers `fields` and returns the response.
    pub(crate) fn ask(&mut self, line: &str, fields: &[(&str, &str)]) -> Answer {
        let fields: String =
            fields.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
        let request =
            format!("{line} HTTP/1.1\r\nHost: orders.shop\r\nContent-Length: 0\r\n{fields}\r\n");
        self.reader.get_mut().write_all(request.as_bytes()).unwrap();
        let (line, fields) = head(&mut self.reader).unwrap().expect("an answer");
        let status =
            line.split(' ').nth(1).and_then(|status| status.parse().ok()).expect("a status");
        let body = skip_body(&mut self.reader, &fields).unwrap();
        Answer { status, fields, body }
    }
}
