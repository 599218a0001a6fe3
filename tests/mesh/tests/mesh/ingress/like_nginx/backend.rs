//! A server that records each request and sends the response that was generated for it.

use super::generate::{Exchange, ID_HEADER};
use super::message::Message;
use crate::ingress::fixture::read_head;
use causeway_test_mesh::Service;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::sync::{Arc, Mutex};

/// An exchange, with the requests that have arrived for it.
type Record = (Exchange, Vec<Message>);

pub(super) struct Backend {
    pub(super) service: Service,
    records: Arc<Mutex<Vec<Record>>>,
}

impl Backend {
    pub(super) fn start() -> Self {
        let records: Arc<Mutex<Vec<Record>>> = Arc::default();
        let shared = Arc::clone(&records);
        let service = Service::tcp(move |mut tcp| {
            tcp.set_nodelay(true)?;
            let mut reader = BufReader::new(tcp.try_clone()?);
            loop {
                let mut request = Message::from_head(&read_head(&mut reader)?);
                if !request.values("expect").is_empty() {
                    tcp.write_all(b"HTTP/1.1 100 Continue\r\n\r\n")?;
                }
                request.body = read_body(&request, &mut reader)?;
                let id: usize = request.values(ID_HEADER)[0].parse().unwrap();
                let mut records = shared.lock().unwrap();
                records[id].1.push(request);
                let exchange = records[id].0.clone();
                drop(records);
                tcp.write_all(exchange.response.as_bytes())?;
                if exchange.closes {
                    return Ok(());
                }
            }
        });
        Self { service, records }
    }

    pub(super) fn expect(&self, batch: &[Exchange]) {
        let records = batch.iter().map(|exchange| (exchange.clone(), Vec::new()));
        *self.records.lock().unwrap() = records.collect();
    }

    /// The requests for each exchange of the batch.
    pub(super) fn take_requests(&self) -> Vec<Vec<Message>> {
        self.records.lock().unwrap().drain(..).map(|(_, requests)| requests).collect()
    }
}

fn read_body(request: &Message, reader: &mut impl BufRead) -> io::Result<String> {
    let mut body = String::new();
    if request.values("transfer-encoding").is_empty() {
        let length = request.values("content-length").first().map_or(0, |it| it.parse().unwrap());
        reader.take(length).read_to_string(&mut body)?;
        return Ok(body);
    }
    loop {
        let mut line = String::new();
        reader.read_line(&mut line)?;
        let length = u64::from_str_radix(line.trim(), 16).unwrap();
        reader.take(length).read_to_string(&mut body)?;
        reader.read_line(&mut line)?;
        if length == 0 {
            return Ok(body);
        }
    }
}
