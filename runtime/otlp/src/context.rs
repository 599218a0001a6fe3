//! Trace context headers: W3C `traceparent`, and B3 as one or several headers. Never allocates.

use std::fmt;

/// The flags of `traceparent`. Others must not be passed on.
pub(crate) const SAMPLED: u32 = 1;
pub(crate) const RANDOM: u32 = 2;

/// The id of a trace. Zero is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct TraceId(pub u128);

/// The id of a span. Zero is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct SpanId(pub u64);

impl TraceId {
    /// A new id.
    pub fn random() -> Self {
        Self(rand::random::<u128>().max(1))
    }

    /// The id in lowercase hexadecimal.
    pub fn hex(self) -> [u8; 32] {
        to_hex(self.0)
    }

    /// B3 also allows ids of 64 bits.
    fn from_b3(text: &[u8]) -> Option<Self> {
        from_hex(text, 32).or_else(|| from_hex(text, 16)).filter(|id| *id != 0).map(Self)
    }
}

impl SpanId {
    /// A new id.
    pub fn random() -> Self {
        Self(rand::random::<u64>().max(1))
    }

    /// The id in lowercase hexadecimal.
    pub fn hex(self) -> [u8; 16] {
        to_hex(self.0.into())
    }

    fn parse(text: &[u8]) -> Option<Self> {
        u64::try_from(from_hex(text, 16)?).ok().filter(|id| *id != 0).map(Self)
    }
}

impl fmt::Display for TraceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl fmt::Display for SpanId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// The position of a request in a trace. The parsers return `None` for an invalid header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TraceContext {
    /// The trace.
    pub trace_id: TraceId,
    /// The sender's span.
    pub span_id: SpanId,
    /// The sender's sampling decision. B3 allows it to be absent.
    pub sampled: Option<bool>,
    /// Whether the sender promises that the trace ID is random (W3C Trace Context Level 2).
    pub is_random: bool,
}

impl TraceContext {
    /// Parses `traceparent` (W3C Trace Context, section 3.2). Later versions may have more fields.
    pub fn from_traceparent(value: &[u8]) -> Option<Self> {
        let mut fields = value.trim_ascii().split(|byte| *byte == b'-');
        let version = from_hex(fields.next()?, 2).filter(|version| *version != 0xff)?;
        let trace_id = TraceId(from_hex(fields.next()?, 32).filter(|id| *id != 0)?);
        let span_id = SpanId::parse(fields.next()?)?;
        let flags = u32::try_from(from_hex(fields.next()?, 2)?).ok()?;
        let sampled = Some(flags & SAMPLED != 0);
        let is_random = flags & RANDOM != 0;
        let context = Self { trace_id, span_id, sampled, is_random };
        (version > 0 || fields.next().is_none()).then_some(context)
    }

    /// Parses `b3: TRACE-SPAN[-SAMPLED[-PARENT]]`. For a bare decision, see [`b3_sampled`].
    pub fn from_b3(value: &[u8]) -> Option<Self> {
        let mut fields = value.trim_ascii().split(|byte| *byte == b'-');
        let trace_id = TraceId::from_b3(fields.next()?)?;
        let span_id = SpanId::parse(fields.next()?)?;
        let sampled = match fields.next() {
            Some(decision) => Some(b3_sampled(decision)?),
            None => None,
        };
        let valid = fields.next().is_none_or(|parent| from_hex(parent, 16).is_some());
        let context = Self { trace_id, span_id, sampled, is_random: false };
        (valid && fields.next().is_none()).then_some(context)
    }

    /// Parses `x-b3-traceid`, `x-b3-spanid` and `x-b3-sampled`.
    pub fn from_b3_multi(trace_id: &[u8], span_id: &[u8], sampled: Option<&[u8]>) -> Option<Self> {
        Some(Self {
            trace_id: TraceId::from_b3(trace_id.trim_ascii())?,
            span_id: SpanId::parse(span_id.trim_ascii())?,
            sampled: sampled.and_then(b3_sampled),
            is_random: false,
        })
    }

    /// The value of `traceparent`. An absent decision is written as not sampled.
    pub fn traceparent(&self) -> [u8; 55] {
        let mut value = [b'0'; 55];
        value[2] = b'-';
        value[3..54].copy_from_slice(&self.b3());
        let sampled = if self.sampled == Some(true) { SAMPLED } else { 0 };
        let random = if self.is_random { RANDOM } else { 0 };
        value[53..].copy_from_slice(&to_hex::<2>((sampled | random).into()));
        value
    }

    /// The value of `b3`. An absent decision is written as not sampled.
    pub fn b3(&self) -> [u8; 51] {
        let mut value = [b'-'; 51];
        value[..32].copy_from_slice(&self.trace_id.hex());
        value[33..49].copy_from_slice(&self.span_id.hex());
        value[50] = if self.sampled == Some(true) { b'1' } else { b'0' };
        value
    }
}

/// Parses a B3 sampling decision. The debug flag `d` counts as sampled.
pub fn b3_sampled(value: &[u8]) -> Option<bool> {
    match value.trim_ascii() {
        b"1" | b"d" | b"true" => Some(true),
        b"0" | b"false" => Some(false),
        _ => None,
    }
}

/// Parses exactly `digits` lowercase digits, at most 32.
fn from_hex(text: &[u8], digits: usize) -> Option<u128> {
    let append = |number: u128, byte: &u8| match byte {
        b'0'..=b'9' => Some(number << 4 | u128::from(byte - b'0')),
        b'a'..=b'f' => Some(number << 4 | u128::from(byte - b'a' + 10)),
        _ => None,
    };
    if text.len() == digits { text.iter().try_fold(0, append) } else { None }
}

fn to_hex<const DIGITS: usize>(mut number: u128) -> [u8; DIGITS] {
    let mut text = [0; DIGITS];
    for digit in text.iter_mut().rev() {
        *digit = b"0123456789abcdef"[(number & 0xf) as usize];
        number >>= 4;
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
    const SPAN: &str = "00f067aa0ba902b7";

    /// The decision in a header, in which `T` and `S` stand for the ids.
    fn decision(parse: fn(&[u8]) -> Option<TraceContext>, text: &str) -> Option<Option<bool>> {
        parse(text.replace('T', TRACE).replace('S', SPAN).as_bytes()).map(|read| read.sampled)
    }

    #[test]
    fn traceparent_follows_the_specification() {
        let read = |text: &str| decision(TraceContext::from_traceparent, text);
        assert_eq!(read(" 00-T-S-03\t"), Some(Some(true)));
        assert_eq!(read("00-T-S-02"), Some(Some(false)));
        assert_eq!(read("cc-T-S-01-later"), Some(Some(true)));
        let zero = format!("00-{:032}-S-01", 0);
        let upper = TRACE.to_uppercase();
        for text in ["", "00-T-S", "ff-T-S-01", "00-T-S-01-", "00-S-S-01", "cc-T-S-01x", &zero] {
            assert_eq!(read(text), None, "{text}");
        }
        assert_eq!(read(&format!("00-{upper}-S-01")), None);
        assert_eq!(read("00-T-0000000000000000-01"), None);
    }

    #[test]
    fn b3_has_short_ids_and_an_optional_decision() {
        let read = |text: &str| decision(TraceContext::from_b3, text);
        assert_eq!(read("T-S"), Some(None));
        assert_eq!(read("S-S-d"), Some(Some(true)));
        assert_eq!(read("T-S-0-S"), Some(Some(false)));
        for text in ["0", "T", "T-S-2", "T-S-1-x", "T-S-1-S-S", "T-T"] {
            assert_eq!(read(text), None, "{text}");
        }
    }

    proptest! {
        #[test]
        fn every_format_round_trips(trace in 1u128.., span in 1u64.., sampled: bool) {
            let trace_id = TraceId(trace);
            let span_id = SpanId(span);
            let context =
                TraceContext { trace_id, span_id, sampled: Some(sampled), is_random: false };
            let expected = format!("00-{trace_id}-{span_id}-0{}", u8::from(sampled));
            prop_assert_eq!(&context.traceparent()[..], expected.as_bytes());
            prop_assert_eq!(TraceContext::from_traceparent(&context.traceparent()), Some(context));
            prop_assert_eq!(TraceContext::from_b3(&context.b3()), Some(context));
            let flag: &[u8] = if sampled { b"1" } else { b"0" };
            let multi = TraceContext::from_b3_multi(&trace_id.hex(), &span_id.hex(), Some(flag));
            prop_assert_eq!(multi, Some(context));
        }

        #[test]
        fn a_damaged_header_is_rejected_or_read_as_written(
            at in 3usize..52, byte: u8, length in 50usize..=55,
        ) {
            let mut header = format!("00-{TRACE}-{SPAN}-01").into_bytes();
            header[at] = byte;
            header.truncate(length);
            if let Some(context) = TraceContext::from_traceparent(&header) {
                prop_assert_eq!(&context.traceparent()[..], &header[..]);
            }
            if let Some(context) = TraceContext::from_b3(&header[3..]) {
                prop_assert_eq!(&context.b3()[..49], &header[3..52]);
            }
        }
    }
}
