//! Encodes locally generated answers into a reusable buffer.

use crate::question::{DnsQuestion, HEADER, UDP_PAYLOAD};
use hickory_proto::ProtoError;
use hickory_proto::op::{Header, HeaderCounts, Metadata, ResponseCode};
use hickory_proto::rr::{DNSClass, RData, RecordType};
use hickory_proto::serialize::binary::{BinEncodable, BinEncoder, Place};

/// The EDNS option code for extended errors (RFC 8914).
pub(crate) const EXTENDED_ERROR: u16 = 15;
/// Maximum length of an extended error's text in bytes.
const MAX_ERROR_TEXT: usize = 200;
/// The length of an OPT record without options.
const OPT_LEN: usize = 11;
/// The offset of the question's name, for compression pointers.
pub(crate) const QUESTION_NAME: usize = HEADER;

/// An extended DNS error with a human-readable text (RFC 8914 section 4).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ExtendedDnsError {
    pub(crate) code: ExtendedErrorCode,
    pub(crate) text: String,
}

/// The codes of RFC 8914 that are used here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ExtendedErrorCode {
    Other = 0,
    Prohibited = 18,
    NoReachableAuthority = 22,
}

impl ExtendedDnsError {
    pub(crate) fn new(code: ExtendedErrorCode, text: impl Into<String>) -> Self {
        Self { code, text: text.into() }
    }

    /// Encodes the EDNS option, with its code and length.
    fn option(&self) -> Vec<u8> {
        let end = self.text.floor_char_boundary(MAX_ERROR_TEXT);
        let text = &self.text.as_bytes()[..end];
        // At most MAX_ERROR_TEXT + 2.
        let len = u16::try_from(text.len() + 2).unwrap_or(u16::MAX);
        [
            &EXTENDED_ERROR.to_be_bytes()[..],
            &len.to_be_bytes(),
            &(self.code as u16).to_be_bytes(),
            text,
        ]
        .concat()
    }
}

/// Writes an OPT record (RFC 6891 section 6.1.1).
pub(crate) fn opt_record(out: &mut Vec<u8>, code_high: u8, dnssec_ok: bool, options: &[u8]) {
    out.push(0);
    out.extend_from_slice(&u16::from(RecordType::OPT).to_be_bytes());
    out.extend_from_slice(&UDP_PAYLOAD.to_be_bytes());
    out.extend_from_slice(&[code_high, 0, if dnssec_ok { 0x80 } else { 0 }, 0]);
    // Callers keep the options far below this limit.
    out.extend_from_slice(&u16::try_from(options.len()).unwrap_or(u16::MAX).to_be_bytes());
    out.extend_from_slice(options);
}

/// Builds an answer. Records that exceed the client's size limit are dropped. That sets TC, except
/// for additional records (RFC 2181 section 9).
pub(crate) struct DnsReplyBuilder<'a> {
    encoder: BinEncoder<'a>,
    header: Place<Header>,
    meta: Metadata,
    counts: HeaderCounts,
    opt: Option<(bool, Vec<u8>)>,
}

impl<'a> DnsReplyBuilder<'a> {
    /// Clears `out` and starts the answer to `question` in it.
    pub(crate) fn new(
        out: &'a mut Vec<u8>,
        question: &DnsQuestion,
        code: ResponseCode,
        why: Option<&ExtendedDnsError>,
    ) -> Result<Self, ProtoError> {
        out.clear();
        let mut encoder = BinEncoder::new(out);
        let opt = question
            .edns
            .map(|edns| (edns.dnssec_ok, why.map(ExtendedDnsError::option).unwrap_or_default()));
        let reserved = opt.as_ref().map_or(0, |(_, options)| OPT_LEN + options.len());
        let limit = usize::from(question.limit).saturating_sub(reserved);
        encoder.set_max_size(u16::try_from(limit).unwrap_or(u16::MAX));
        let header = encoder.place::<Header>()?;
        encoder.emit_vec(&question.raw)?;
        let mut meta = Metadata::response_from_request(&question.meta);
        meta.response_code = code;
        let queries = u16::from(!question.raw.is_empty());
        let counts = HeaderCounts { queries, ..HeaderCounts::default() };
        Ok(Self { encoder, header, meta, counts, opt })
    }

    /// Sets the AA flag.
    pub(crate) fn authoritative(mut self) -> Self {
        self.meta.authoritative = true;
        self
    }

    /// Sets the RA flag.
    pub(crate) fn recursive(mut self, available: bool) -> Self {
        self.meta.recursion_available = available;
        self
    }

    /// Adds an answer record whose name is at offset `owner` in the message.
    pub(crate) fn answer(&mut self, owner: usize, ttl: u32, data: &RData) {
        if self.meta.truncation {
            return;
        }
        match self.record(owner, ttl, data) {
            true => self.counts.answers += 1,
            false => self.meta.truncation = true,
        }
    }

    /// Adds a record to the authority section, as [`Self::answer`] does.
    pub(crate) fn authority(&mut self, owner: usize, ttl: u32, data: &RData) {
        match self.record(owner, ttl, data) {
            true => self.counts.authorities += 1,
            false => self.meta.truncation = true,
        }
    }

    /// Adds an additional record if it fits, to save the client a query.
    pub(crate) fn additional(&mut self, owner: usize, ttl: u32, data: &RData) {
        if !self.meta.truncation && self.record(owner, ttl, data) {
            self.counts.additionals += 1;
        }
    }

    fn record(&mut self, owner: usize, ttl: u32, data: &RData) -> bool {
        let start = self.encoder.offset();
        let written = self.write(owner, ttl, data);
        if written.is_err() {
            self.encoder.set_offset(start);
            self.encoder.trim();
        }
        written.is_ok()
    }

    fn write(&mut self, owner: usize, ttl: u32, data: &RData) -> Result<(), ProtoError> {
        let encoder = &mut self.encoder;
        // Owner names are in the question, at most 267 bytes from the start.
        encoder.emit_u16(0xC000 | u16::try_from(owner).unwrap_or(0))?;
        data.record_type().emit(encoder)?;
        DNSClass::IN.emit(encoder)?;
        encoder.emit_u32(ttl)?;
        let place = encoder.place::<u16>()?;
        data.emit(encoder)?;
        let len = u16::try_from(encoder.len_since_place(&place)).unwrap_or(u16::MAX);
        place.replace(encoder, len)
    }

    /// Finishes the message.
    pub(crate) fn finish(mut self) -> Result<ResponseCode, ProtoError> {
        let code = self.meta.response_code;
        self.encoder.set_max_size(u16::MAX);
        if let Some((dnssec_ok, options)) = &self.opt {
            let mut record = Vec::with_capacity(OPT_LEN + options.len());
            opt_record(&mut record, code.high(), *dnssec_ok, options);
            self.encoder.emit_vec(&record)?;
            self.counts.additionals += 1;
        }
        self.header
            .replace(&mut self.encoder, Header { metadata: self.meta, counts: self.counts })?;
        Ok(code)
    }
}
