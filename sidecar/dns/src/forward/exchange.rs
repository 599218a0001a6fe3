//! Sends one query to one upstream: over UDP from a fresh port, then over TCP if the answer is
//! truncated.

use super::message::{MalformedAnswerError, UpstreamAnswer};
use crate::question::{DnsQuestion, HEADER};
use crate::reply::opt_record;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};

/// Receive buffer size. Queries advertise 1232 bytes, but larger answers are accepted.
const MAX_DATAGRAM: usize = 4096;
/// The exchange fails after this many non-matching datagrams, which suggest spoofing.
const MAX_STRAY_DATAGRAMS: usize = 16;

/// Why an upstream gave no answer.
#[derive(Debug, thiserror::Error)]
pub(super) enum DnsExchangeError {
    #[error("timed out")]
    Timeout,
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("its answer does not match the query")]
    Malformed(#[from] MalformedAnswerError),
}

impl DnsExchangeError {
    /// The stable reason for metrics.
    pub(super) fn reason(&self) -> &'static str {
        match self {
            Self::Timeout => "timeout",
            Self::Io(_) => "io",
            Self::Malformed(_) => "malformed",
        }
    }
}

/// Sends `question` to `upstream`. The caller applies the timeout.
pub(super) async fn send_query(
    upstream: SocketAddr,
    question: &DnsQuestion,
) -> Result<UpstreamAnswer, DnsExchangeError> {
    // With the source port, a forger has to guess 32 bits (RFC 5452).
    let id = u16::try_from(random()? & 0xffff).unwrap_or_default();
    let query = query(question, id);
    let answer = query_udp(upstream, &query, question, id).await?;
    if !answer.is_truncated() {
        return Ok(answer);
    }
    query_tcp(upstream, &query, question, id).await
}

fn random() -> io::Result<u32> {
    getrandom::u32().map_err(|error| io::Error::other(error.to_string()))
}

async fn query_udp(
    upstream: SocketAddr,
    query: &[u8],
    question: &DnsQuestion,
    id: u16,
) -> Result<UpstreamAnswer, DnsExchangeError> {
    let any: SocketAddr = if upstream.is_ipv4() {
        (Ipv4Addr::UNSPECIFIED, 0).into()
    } else {
        (Ipv6Addr::UNSPECIFIED, 0).into()
    };
    let socket = UdpSocket::bind(any).await?;
    socket.connect(upstream).await?;
    socket.send(query).await?;
    for _ in 0..MAX_STRAY_DATAGRAMS {
        // A waiting query holds no buffer.
        socket.peek_sender().await?;
        let mut packet = vec![0; MAX_DATAGRAM];
        let len = socket.recv(&mut packet).await?;
        if let Ok(answer) = UpstreamAnswer::read(&packet[..len], question, id) {
            return Ok(answer);
        }
    }
    Err(MalformedAnswerError.into())
}

async fn query_tcp(
    upstream: SocketAddr,
    query: &[u8],
    question: &DnsQuestion,
    id: u16,
) -> Result<UpstreamAnswer, DnsExchangeError> {
    let mut stream = TcpStream::connect(upstream).await?;
    // A query is at most 282 bytes long.
    let len = u16::try_from(query.len()).unwrap_or_default();
    stream.write_all(&[&len.to_be_bytes(), query].concat()).await?;
    let mut packet = vec![0; usize::from(stream.read_u16().await?)];
    stream.read_exact(&mut packet).await?;
    let answer = UpstreamAnswer::read(&packet, question, id)?;
    if answer.is_truncated() { Err(MalformedAnswerError.into()) } else { Ok(answer) }
}

/// Builds a new query for the client's question. EDNS options are hop-by-hop (RFC 6891 section
/// 6.1.1), and the client's id must not leak.
fn query(question: &DnsQuestion, id: u16) -> Vec<u8> {
    let meta = &question.meta;
    let mut query = Vec::with_capacity(HEADER + question.raw.len() + 11);
    query.extend_from_slice(&id.to_be_bytes());
    query.push(u8::from(meta.recursion_desired));
    query.push(u8::from(meta.authentic_data) << 5 | u8::from(meta.checking_disabled) << 4);
    query.extend_from_slice(&[0, 1, 0, 0, 0, 0, 0, u8::from(question.edns.is_some())]);
    query.extend_from_slice(&question.raw);
    if let Some(edns) = question.edns {
        opt_record(&mut query, 0, edns.dnssec_ok, &[]);
    }
    query
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::question::{DnsTransport, UDP_PAYLOAD};
    use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query};
    use hickory_proto::rr::rdata::opt::EdnsOption;
    use hickory_proto::rr::{Name, RecordType};

    #[test]
    fn a_query_is_forwarded_without_hop_by_hop_options() {
        let mut asked = Message::new(7, MessageType::Query, OpCode::Query);
        asked.add_query(Query::query(
            Name::from_ascii("wWw.example.com.").unwrap(),
            RecordType::CAA,
        ));
        asked.metadata.recursion_desired = true;
        asked.metadata.checking_disabled = true;
        let mut edns = Edns::new();
        edns.set_dnssec_ok(true).set_max_payload(4096);
        edns.options_mut().insert(EdnsOption::Unknown(10, vec![1; 8]));
        asked.set_edns(edns);
        let question = DnsQuestion::read(&asked.to_vec().unwrap(), DnsTransport::Tcp).unwrap();
        let sent = Message::from_vec(&query(&question, 9)).unwrap();
        assert_eq!((sent.id, sent.recursion_desired, sent.checking_disabled), (9, true, true));
        assert!(!sent.authentic_data);
        assert_eq!(sent.queries[0].name().to_ascii(), "wWw.example.com.");
        let edns = sent.edns.unwrap();
        assert!(edns.flags().dnssec_ok && edns.options().as_ref().is_empty());
        assert_eq!(edns.max_payload(), UDP_PAYLOAD);
        asked.edns = None;
        let question = DnsQuestion::read(&asked.to_vec().unwrap(), DnsTransport::Tcp).unwrap();
        assert!(Message::from_vec(&query(&question, 9)).unwrap().edns.is_none());
    }
}
