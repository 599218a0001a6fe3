//! An upstream answer, stored in wire format. The id, name case, remaining TTLs and EDNS record are
//! rewritten for each client.

use crate::question::{DnsQuestion, HEADER};
use crate::reply::{EXTENDED_ERROR, opt_record};
use hickory_proto::op::{Header, Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use hickory_proto::serialize::binary::{BinDecodable, BinDecoder, DecodeError};
use std::net::IpAddr;
use std::time::Duration;

/// Maximum time to cache a positive answer, in seconds.
const MAX_TTL: u32 = 86_400;
/// Maximum time to cache a negative answer (RFC 2308 section 5 suggests one to three hours).
const MAX_NEGATIVE_TTL: u32 = 3_600;
/// Maximum bytes of extended errors to pass on.
const MAX_OPTIONS_LEN: usize = 256;

/// The message is malformed or does not match the query.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("the answer does not match the query")]
pub(crate) struct MalformedAnswerError;

impl From<DecodeError> for MalformedAnswerError {
    fn from(_: DecodeError) -> Self {
        Self
    }
}

/// An answer, without its EDNS record.
#[derive(Clone, Debug)]
pub(crate) struct UpstreamAnswer {
    bytes: Vec<u8>,
    /// The offsets of the TTL fields.
    ttls: Vec<usize>,
    code_high: u8,
    dnssec_ok: bool,
    /// Extended errors (RFC 8914) to pass on to the client.
    options: Vec<u8>,
    cache_ttl: u32,
    has_alias: bool,
}

/// The lowest TTLs seen while parsing.
#[derive(Default)]
struct MinimumTtls {
    answers: Option<u32>,
    negative: Option<u32>,
}

/// The fields of a record that the cache needs.
struct RawDnsRecord<'a> {
    start: usize,
    kind: RecordType,
    class: u16,
    ttl_at: usize,
    ttl: u32,
    data: &'a [u8],
}

impl UpstreamAnswer {
    /// Parses the answer to `question`, which was sent with `id`.
    pub(crate) fn read(
        packet: &[u8],
        question: &DnsQuestion,
        id: u16,
    ) -> Result<Self, MalformedAnswerError> {
        let mut decoder = BinDecoder::new(packet);
        let header = Header::read(&mut decoder)?;
        let is_answer =
            header.message_type == MessageType::Response && header.op_code == OpCode::Query;
        if !is_answer || header.id != id {
            return Err(MalformedAnswerError);
        }
        let mut stored = Self {
            bytes: Vec::with_capacity(packet.len()),
            ttls: Vec::new(),
            code_high: 0,
            dnssec_ok: false,
            options: Vec::new(),
            cache_ttl: 0,
            has_alias: false,
        };
        let counts = header.counts;
        if counts.queries == 0 && header.response_code != ResponseCode::NoError {
            // Some servers omit the question in error responses.
            stored.set_question_only(&packet[..HEADER], &question.raw);
            return Ok(stored);
        }
        let raw = decoder.read_slice(question.raw.len())?.unverified(/* compared below */);
        if counts.queries != 1 || !is_same_question(raw, &question.raw) {
            return Err(MalformedAnswerError);
        }
        let (end, additionals) = stored
            .read_records(&mut decoder, [counts.answers, counts.authorities, counts.additionals])?;
        stored.bytes.extend_from_slice(packet.get(..end).ok_or(MalformedAnswerError)?);
        stored.bytes[10..HEADER].copy_from_slice(&additionals.to_be_bytes());
        if header.truncation
            || !matches!(stored.code(), ResponseCode::NoError | ResponseCode::NXDomain)
        {
            stored.cache_ttl = 0;
        }
        Ok(stored)
    }

    fn set_question_only(&mut self, header: &[u8], question: &[u8]) {
        self.bytes.extend_from_slice(header);
        self.bytes.extend_from_slice(question);
        self.bytes[4..HEADER].copy_from_slice(&[0, 1, 0, 0, 0, 0, 0, 0]);
    }

    /// Parses the records. Returns the end offset of those to keep and the number of additional
    /// records among them. Anything after the EDNS record (usually nothing) is dropped with it,
    /// because removing that record could break compression pointers.
    fn read_records(
        &mut self,
        decoder: &mut BinDecoder<'_>,
        counts: [u16; 3],
    ) -> Result<(usize, u16), MalformedAnswerError> {
        let mut ttls = MinimumTtls::default();
        let mut end = (0, counts[2]);
        for (section, count) in counts.into_iter().enumerate() {
            for at in 0..count {
                let record = RawDnsRecord::read(decoder)?;
                if section == 2 && record.kind == RecordType::OPT {
                    self.read_edns(&record);
                    end = (record.start, at);
                    break;
                }
                self.has_alias |= record.kind == RecordType::CNAME;
                self.ttls.push(record.ttl_at);
                ttls.observe(section, &record);
            }
        }
        if end.0 == 0 {
            end.0 = decoder.index();
        }
        self.cache_ttl = ttls.cache_ttl();
        Ok(end)
    }

    fn read_edns(&mut self, record: &RawDnsRecord<'_>) {
        let [code_high, _, flags, _] = record.ttl.to_be_bytes();
        self.code_high = code_high;
        self.dnssec_ok = flags & 0x80 != 0;
        let mut rest = record.data;
        while let [c0, c1, l0, l1, data @ ..] = rest {
            let len = usize::from(u16::from_be_bytes([*l0, *l1]));
            let Some(next) = data.get(len..) else { return };
            let option = &rest[..4 + len];
            if u16::from_be_bytes([*c0, *c1]) == EXTENDED_ERROR
                && self.options.len() + option.len() <= MAX_OPTIONS_LEN
            {
                self.options.extend_from_slice(option);
            }
            rest = next;
        }
    }

    /// The CNAME records in the answer section.
    pub(crate) fn aliases(&self) -> impl Iterator<Item = Record> {
        let message = self.has_alias.then(|| Message::from_vec(&self.bytes).ok()).flatten();
        let answers = message.into_iter().flat_map(|message| message.answers);
        answers.filter(|record| record.record_type() == RecordType::CNAME)
    }

    /// The addresses in the answer section.
    pub(crate) fn addresses(&self) -> Vec<IpAddr> {
        self.resolution().1
    }

    /// The CNAME of the question's name, and the addresses in the answer section.
    pub(crate) fn resolution(&self) -> (Option<Name>, Vec<IpAddr>) {
        let mut target = None;
        let mut ips = Vec::new();
        let Ok(message) = Message::from_vec(&self.bytes) else { return (target, ips) };
        let asked = message.queries.first().map(Query::name);
        for record in message.answers {
            match record.data {
                RData::A(ip) => ips.push(ip.0.into()),
                RData::AAAA(ip) => ips.push(ip.0.into()),
                RData::CNAME(name) if Some(&record.name) == asked => target = Some(name.0),
                _ => {}
            }
        }
        (target, ips)
    }

    /// How long it may be cached; zero if not at all.
    pub(crate) fn cache_ttl(&self) -> Duration {
        Duration::from_secs(self.cache_ttl.into())
    }

    /// Its memory use in bytes.
    pub(crate) fn size(&self) -> usize {
        size_of::<Self>()
            + self.bytes.capacity()
            + self.ttls.capacity() * size_of::<usize>()
            + self.options.capacity()
    }

    pub(crate) fn is_truncated(&self) -> bool {
        self.bytes[2] & 0x02 != 0
    }

    pub(crate) fn code(&self) -> ResponseCode {
        ResponseCode::from(self.code_high, self.bytes[3] & 0x0f)
    }

    /// Writes it as the answer to `question`, with TTLs reduced by `age` seconds and as many
    /// records as the client accepts.
    pub(crate) fn write(&self, question: &DnsQuestion, age: u32, out: &mut Vec<u8>) {
        out.clear();
        let extra = if question.edns.is_some() { 11 + self.options.len() } else { 0 };
        let name_end = HEADER + question.raw.len();
        let (end, kept) = self.fitting(name_end, usize::from(question.limit).saturating_sub(extra));
        out.extend_from_slice(&self.bytes[..end]);
        self.write_header(question, kept, out);
        out[HEADER..name_end].copy_from_slice(&question.raw);
        for &at in &self.ttls[..kept] {
            let left = read_u32(&out[at..]).saturating_sub(age);
            out[at..at + 4].copy_from_slice(&left.to_be_bytes());
        }
        if let Some(edns) = question.edns {
            opt_record(out, self.code_high, edns.dnssec_ok && self.dnssec_ok, &self.options);
        }
    }

    /// The end offset and number of the records that fit into `capacity` bytes. Compression
    /// pointers only point backward, so any prefix of the records is valid.
    fn fitting(&self, name_end: usize, capacity: usize) -> (usize, usize) {
        // The TTL is followed by RDLENGTH and RDATA.
        let ends = self.ttls.iter().map(|at| at + 6 + usize::from(read_u16(&self.bytes[at + 4..])));
        let fitting = ends.take_while(|end| *end <= capacity);
        fitting.fold((name_end, 0), |(_, kept), end| (end, kept + 1))
    }

    fn write_header(&self, question: &DnsQuestion, kept: usize, out: &mut [u8]) {
        let meta = &question.meta;
        out[..2].copy_from_slice(&meta.id.to_be_bytes());
        let mut left = kept;
        let mut missing = [0; 3];
        for (section, missing) in missing.iter_mut().enumerate() {
            let at = 6 + 2 * section;
            let count = usize::from(read_u16(&out[at..]));
            let kept = count.min(left);
            left -= kept;
            *missing = count - kept;
            out[at..at + 2].copy_from_slice(&u16::try_from(kept).unwrap_or_default().to_be_bytes());
        }
        // Additional records may be dropped without setting TC (RFC 2181 section 9).
        let truncated = if missing[..2] == [0, 0] { self.bytes[2] & 0x02 } else { 0x02 };
        // Set QR and clear AA: a forwarder is not authoritative.
        out[2] = 0x80 | truncated | u8::from(meta.recursion_desired);
        out[3] = 0x80 | (self.bytes[3] & 0x2f) | u8::from(meta.checking_disabled) << 4;
        if question.edns.is_some() {
            let count = read_u16(&out[10..]).saturating_add(1);
            out[10..HEADER].copy_from_slice(&count.to_be_bytes());
        }
    }
}

impl<'a> RawDnsRecord<'a> {
    fn read(decoder: &mut BinDecoder<'a>) -> Result<Self, DecodeError> {
        let start = decoder.index();
        skip_name(decoder)?;
        let kind = RecordType::read(decoder)?;
        let class = decoder.read_u16()?.unverified(/* any is passed on */);
        let ttl_at = decoder.index();
        let ttl = decoder.read_u32()?.unverified(/* bounded where it is used */);
        let len = decoder.read_u16()?.unverified(/* checked by the read of so many bytes */);
        let data = decoder.read_slice(usize::from(len))?.unverified(/* passed on as it is */);
        Ok(Self { start, kind, class, ttl_at, ttl, data })
    }
}

impl MinimumTtls {
    fn observe(&mut self, section: usize, record: &RawDnsRecord<'_>) {
        // A TTL with the high bit set counts as zero (RFC 2181 section 8).
        let ttl = if record.ttl >> 31 == 0 { record.ttl } else { 0 };
        match (section, record.kind, record.data.last_chunk()) {
            (0, _, _) => self.answers = Some(self.answers.map_or(ttl, |least| least.min(ttl))),
            // The SOA's last field is the negative caching TTL (RFC 2308 section 4).
            (1, RecordType::SOA, Some(&minimum)) if record.class == 1 => {
                self.negative = Some(ttl.min(u32::from_be_bytes(minimum)).min(MAX_NEGATIVE_TTL));
            }
            _ => {}
        }
    }

    fn cache_ttl(&self) -> u32 {
        [self.answers, self.negative].into_iter().flatten().min().unwrap_or(0).min(MAX_TTL)
    }
}

fn skip_name(decoder: &mut BinDecoder<'_>) -> Result<(), DecodeError> {
    loop {
        match decoder.read_u8()?.unverified(/* every value is looked at */) {
            0 => return Ok(()),
            len @ 1..=63 => decoder.read_slice(usize::from(len))?,
            0xc0.. => return decoder.read_u8().map(|_| ()),
            other => return Err(DecodeError::UnrecognizedLabelCode(other)),
        };
    }
}

/// Whether two questions are equal, ignoring name case, which some servers do not preserve.
fn is_same_question(one: &[u8], other: &[u8]) -> bool {
    let split = other.len().saturating_sub(4);
    one.len() == other.len()
        && one[..split].eq_ignore_ascii_case(&other[..split])
        && one[split..] == other[split..]
}

fn read_u16(bytes: &[u8]) -> u16 {
    bytes.first_chunk().map_or(0, |&bytes| u16::from_be_bytes(bytes))
}

fn read_u32(bytes: &[u8]) -> u32 {
    bytes.first_chunk().map_or(0, |&bytes| u32::from_be_bytes(bytes))
}

#[cfg(test)]
mod tests;
