//! A server that parses strictly by RFC 9112 and records its requests.

use causeway_test_mesh::Service;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::sync::{Arc, Mutex};

/// A request as it arrived: the lines of its head, then those of its trailers.
#[derive(Clone, Debug, Default)]
pub(super) struct Request {
    pub(super) head: Vec<String>,
    pub(super) trailers: Vec<String>,
}

impl Request {
    /// The request target.
    pub(super) fn target(&self) -> &str {
        self.head.first().and_then(|line| line.split(' ').nth(1)).unwrap_or_default()
    }

    /// The values of a header.
    pub(super) fn field<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        let fields = self.head.iter().skip(1).filter_map(|line| line.split_once(':'));
        fields
            .filter(move |(found, _)| found.eq_ignore_ascii_case(name))
            .map(|(_, value)| value.trim())
    }
}

/// The requests that an application received.
#[derive(Clone, Debug, Default)]
pub(super) struct RequestLog(Arc<Mutex<Vec<Request>>>);

impl RequestLog {
    /// Starts an application that records its requests here and responds with the request target.
    pub(super) fn application(&self) -> Service {
        let heard = self.clone();
        Service::tcp(move |stream| heard.serve(stream))
    }

    /// Returns and clears the recorded requests.
    pub(super) fn take(&self) -> Vec<Request> {
        std::mem::take(&mut self.0.lock().unwrap())
    }

    fn serve(&self, stream: TcpStream) -> io::Result<()> {
        let mut reader = BufReader::new(stream.try_clone()?);
        let mut writer = stream;
        loop {
            let mut request = Request { head: lines(&mut reader)?, trailers: Vec::new() };
            if request.head.is_empty() {
                return Ok(());
            }
            let length = request.field("content-length").next().map(|length| length.parse::<u64>());
            if request.field("transfer-encoding").next().is_some() {
                request.trailers = chunks(&mut reader)?;
            } else if let Some(Ok(length)) = length {
                io::copy(&mut reader.by_ref().take(length), &mut io::sink())?;
            }
            let target = request.target().to_owned();
            self.0.lock().unwrap().push(request);
            write!(writer, "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{target}", target.len())?;
        }
    }
}

/// Reads lines up to an empty line or EOF.
fn lines(reader: &mut impl BufRead) -> io::Result<Vec<String>> {
    let mut lines = Vec::new();
    loop {
        let mut line = String::new();
        reader.read_line(&mut line)?;
        if line.trim_end().is_empty() {
            return Ok(lines);
        }
        lines.push(line.trim_end_matches("\r\n").to_owned());
    }
}

/// Skips a chunked body and returns its trailers.
fn chunks(reader: &mut impl BufRead) -> io::Result<Vec<String>> {
    loop {
        let mut size = String::new();
        reader.read_line(&mut size)?;
        let size = u64::from_str_radix(size.trim_end(), 16).map_err(io::Error::other)?;
        if size == 0 {
            return lines(reader);
        }
        // Include the CRLF after the chunk.
        io::copy(&mut reader.by_ref().take(size + 2), &mut io::sink())?;
    }
}
