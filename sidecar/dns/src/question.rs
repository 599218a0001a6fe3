//! Parses and validates incoming queries.

use hickory_proto::op::{
    Edns, Header, Message, MessageType, Metadata, OpCode, Query, ResponseCode,
};
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType};
use hickory_proto::serialize::binary::{BinDecodable, BinDecoder};

/// The largest UDP answer, and the advertised payload size. It avoids fragmentation on any path
/// (DNS Flag Day 2020).
pub(crate) const UDP_PAYLOAD: u16 = 1232;
/// The largest UDP answer without EDNS (RFC 1035 section 4.2.1).
const UDP_PLAIN: u16 = 512;
/// The length of a DNS header.
pub(crate) const HEADER: usize = 12;
/// Maximum number of additional records in a query: EDNS, a signature and a few spare.
const MAX_EXTRA_RECORDS: u16 = 4;

/// The transport of a query, which limits the answer's size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DnsTransport {
    Udp,
    Tcp,
}

/// The client's EDNS(0) parameters (RFC 6891).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ClientEdns {
    pub(crate) payload: u16,
    pub(crate) dnssec_ok: bool,
}

/// A parsed query.
#[derive(Clone, Debug)]
pub(crate) struct DnsQuestion {
    pub(crate) meta: Metadata,
    /// The name, type and class as received. The answer echoes them exactly.
    pub(crate) raw: Vec<u8>,
    pub(crate) name: Name,
    pub(crate) kind: RecordType,
    pub(crate) edns: Option<ClientEdns>,
    /// The maximum size of the answer in bytes.
    pub(crate) limit: u16,
}

/// A message that is not a valid query.
#[derive(Debug)]
pub(crate) enum QuestionError {
    /// Send nothing: it is not DNS, or it is a response.
    Drop,
    /// Respond with this code, echoing as much of the question as was parsed.
    Code(Box<DnsQuestion>, ResponseCode),
}

impl DnsQuestion {
    /// A query of this server itself, without a size limit.
    pub(crate) fn new(name: Name, kind: RecordType) -> Option<Self> {
        let mut message = Message::new(0, MessageType::Query, OpCode::Query);
        // An ExternalName Service needs recursion.
        message.metadata.recursion_desired = kind != RecordType::PTR;
        message.add_query(Query::query(name, kind));
        Self::read(&message.to_vec().ok()?, DnsTransport::Tcp).ok()
    }

    /// Parses a received message.
    pub(crate) fn read(packet: &[u8], transport: DnsTransport) -> Result<Self, QuestionError> {
        let mut decoder = BinDecoder::new(packet);
        let header = Header::read(&mut decoder).map_err(|_| QuestionError::Drop)?;
        if header.message_type == MessageType::Response {
            return Err(QuestionError::Drop);
        }
        let mut question = Self::empty(header.metadata, transport);
        let refuse = |question, code| Err(QuestionError::Code(Box::new(question), code));
        if header.op_code != OpCode::Query {
            return refuse(question, ResponseCode::NotImp);
        }
        if header.counts.queries != 1 || question.read_query(&mut decoder, packet).is_none() {
            question.clear_question();
            return refuse(question, ResponseCode::FormErr);
        }
        if matches!(question.kind, RecordType::AXFR | RecordType::IXFR) || !question.is_class_in() {
            return refuse(question, ResponseCode::Refused);
        }
        let counts = header.counts;
        if counts.answers != 0 || counts.authorities != 0 || counts.additionals > MAX_EXTRA_RECORDS
        {
            return refuse(question, ResponseCode::FormErr);
        }
        match question.read_edns(&mut decoder, counts.additionals, transport) {
            Some(0) => Ok(question),
            Some(_) => refuse(question, ResponseCode::BADVERS),
            None => refuse(question, ResponseCode::FormErr),
        }
    }

    fn empty(meta: Metadata, transport: DnsTransport) -> Self {
        let limit = if transport == DnsTransport::Tcp { u16::MAX } else { UDP_PLAIN };
        Self {
            meta,
            raw: Vec::new(),
            name: Name::root(),
            kind: RecordType::ZERO,
            edns: None,
            limit,
        }
    }

    fn clear_question(&mut self) {
        self.raw.clear();
    }

    fn read_query(&mut self, decoder: &mut BinDecoder<'_>, packet: &[u8]) -> Option<()> {
        self.name = Name::read(decoder).ok()?;
        // The first name in a message cannot be compressed.
        if decoder.index() != HEADER + wire_len(&self.name) {
            return None;
        }
        self.kind = RecordType::read(decoder).ok()?;
        decoder.read_u16().ok()?;
        self.raw.extend_from_slice(packet.get(HEADER..decoder.index())?);
        Some(())
    }

    fn is_class_in(&self) -> bool {
        self.raw.ends_with(&u16::from(DNSClass::IN).to_be_bytes())
    }

    /// Parses the additional records. Returns the EDNS version, or `None` if they are malformed.
    fn read_edns(
        &mut self,
        decoder: &mut BinDecoder<'_>,
        records: u16,
        transport: DnsTransport,
    ) -> Option<u8> {
        let mut version = 0;
        for _ in 0..records {
            let record = Record::<RData>::read(decoder).ok()?;
            if record.record_type() != RecordType::OPT {
                continue;
            }
            if self.edns.is_some() {
                return None;
            }
            let edns = Edns::from(&record);
            let payload = edns.max_payload().max(UDP_PLAIN);
            version = edns.version();
            self.edns = Some(ClientEdns { payload, dnssec_ok: edns.flags().dnssec_ok });
            if transport == DnsTransport::Udp {
                self.limit = payload.min(UDP_PAYLOAD);
            }
        }
        Some(version)
    }

    /// The name in wire format, without the type and class.
    pub(crate) fn raw_name(&self) -> &[u8] {
        &self.raw[..self.raw.len().saturating_sub(4)]
    }
}

/// The uncompressed wire length of `name`.
pub(crate) fn wire_len(name: &Name) -> usize {
    1 + name.iter().map(|label| 1 + label.len()).sum::<usize>()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn message(name: &str, kind: RecordType) -> Message {
        let mut message = Message::new(7, MessageType::Query, OpCode::Query);
        message.add_query(Query::query(Name::from_ascii(name).unwrap(), kind));
        message
    }

    fn read(message: &Message) -> Result<DnsQuestion, ResponseCode> {
        DnsQuestion::read(&message.to_vec().unwrap(), DnsTransport::Udp).map_err(|refused| {
            match refused {
                QuestionError::Code(_, code) => code,
                QuestionError::Drop => panic!("dropped"),
            }
        })
    }

    #[test]
    fn the_case_of_a_name_is_kept() {
        let question = read(&message("PaY.sHop.mesh.", RecordType::A)).unwrap();
        assert_eq!(question.raw_name(), b"\x03PaY\x04sHop\x04mesh\0");
        assert_eq!((question.kind, question.limit, question.edns), (RecordType::A, 512, None));
    }

    #[test]
    fn the_answer_size_is_limited_by_client_and_server() {
        for (payload, limit) in [(100, 512), (900, 900), (4096, 1232)] {
            let mut message = message("a.b.mesh.", RecordType::A);
            let mut edns = Edns::new();
            edns.set_max_payload(payload);
            message.set_edns(edns);
            assert_eq!(read(&message).unwrap().limit, limit);
            let packet = message.to_vec().unwrap();
            assert_eq!(DnsQuestion::read(&packet, DnsTransport::Tcp).unwrap().limit, u16::MAX);
        }
    }

    #[test]
    fn invalid_queries_get_their_error_code() {
        let mut update = message("mesh.", RecordType::SOA);
        update.metadata.op_code = OpCode::Update;
        assert_eq!(read(&update).unwrap_err(), ResponseCode::NotImp);
        let mut two = message("a.b.mesh.", RecordType::A);
        two.add_query(Query::query(Name::root(), RecordType::A));
        assert_eq!(read(&two).unwrap_err(), ResponseCode::FormErr);
        assert_eq!(read(&message("mesh.", RecordType::AXFR)).unwrap_err(), ResponseCode::Refused);
        let mut chaos = message("version.bind.", RecordType::TXT);
        chaos.queries[0].query_class = DNSClass::CH;
        assert_eq!(read(&chaos).unwrap_err(), ResponseCode::Refused);
        let mut newer = message("a.b.mesh.", RecordType::A);
        let mut edns = Edns::new();
        edns.set_version(1);
        newer.set_edns(edns);
        assert_eq!(read(&newer).unwrap_err(), ResponseCode::BADVERS);
        let mut packet = message("a.b.mesh.", RecordType::A).to_vec().unwrap();
        packet.pop();
        assert!(matches!(
            DnsQuestion::read(&packet, DnsTransport::Udp),
            Err(QuestionError::Code(_, ResponseCode::FormErr))
        ));
    }

    #[test]
    fn responses_and_fragments_are_ignored() {
        let mut answer = message("a.b.mesh.", RecordType::A);
        answer.metadata.message_type = MessageType::Response;
        let packet = answer.to_vec().unwrap();
        assert!(matches!(DnsQuestion::read(&packet, DnsTransport::Udp), Err(QuestionError::Drop)));
        assert!(matches!(
            DnsQuestion::read(&packet[..11], DnsTransport::Udp),
            Err(QuestionError::Drop)
        ));
        assert!(matches!(DnsQuestion::read(&[], DnsTransport::Udp), Err(QuestionError::Drop)));
    }

    proptest! {
        #[test]
        fn bytes_never_panic(packet in proptest::collection::vec(any::<u8>(), 0..300)) {
            let _ = DnsQuestion::read(&packet, DnsTransport::Udp);
        }

        #[test]
        fn a_damaged_question_never_panics(
            at in 0usize..60, byte in any::<u8>(), cut in 0usize..60
        ) {
            let mut asked = message("_http._tcp.pay.shop.mesh.", RecordType::SRV);
            asked.set_edns(Edns::new());
            let mut packet = asked.to_vec().unwrap();
            if let Some(slot) = packet.get_mut(at) { *slot = byte; }
            packet.truncate(packet.len() - cut.min(packet.len()));
            let _ = DnsQuestion::read(&packet, DnsTransport::Tcp);
        }
    }
}
