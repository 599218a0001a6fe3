//! Record framing: version, length and checksum.
//!
//! ```text
//! version (2) | length of the payload (4) | checksum (16) | payload
//! ```
//!
//! Integers use network byte order. The checksum is a truncated SHA-256 of the kind's name,
//! version, length and payload, so a record cannot pass for one of another kind.

use causeway_catalog::CommandBody;
use causeway_model::format;
use causeway_wire::CodecError;
use causeway_wire::codec::{from_slice_unlimited, to_vec_unlimited};
use serde::Serialize;
use serde::de::DeserializeOwned;
use sha2::{Digest, Sha256};

const CHECKSUM_LEN: usize = 16;
const HEADER_LEN: usize = 2 + 4 + CHECKSUM_LEN;

/// The kind of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RecordKind {
    /// The database's owner.
    Identity,
    /// The last vote.
    Vote,
    /// The last log id that is known to be committed.
    Committed,
    /// The last log id that was purged.
    Purged,
    /// One log entry.
    Entry,
    /// Snapshot metadata.
    SnapshotMeta,
    /// A whole catalog.
    Snapshot,
    /// A backup.
    Backup,
    /// The commands that other nodes support.
    Commands,
}

impl RecordKind {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Identity => "identity",
            Self::Vote => "vote",
            Self::Committed => "committed mark",
            Self::Purged => "purge mark",
            Self::Entry => "log entry",
            Self::SnapshotMeta => "snapshot description",
            Self::Snapshot => "snapshot",
            Self::Backup => "backup",
            Self::Commands => "supported commands",
        }
    }

    /// The newest version this release reads.
    pub(crate) fn version(self) -> u16 {
        match self {
            Self::Snapshot => format::LATEST,
            _ => format::header_version(format::LATEST),
        }
    }
}

/// Why a record was not accepted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RecordError {
    #[error("{0} bytes are too short for a record")]
    Short(usize),
    #[error("its header specifies {announced} bytes, but it has {found}")]
    Length { announced: usize, found: usize },
    #[error("its checksum does not match")]
    Checksum,
    #[error("it has version {found}, but this release supports up to {known}")]
    Version { found: u16, known: u16 },
    #[error(transparent)]
    Codec(#[from] CodecError),
}

fn checksum(kind: RecordKind, head: &[u8], payload: &[u8]) -> [u8; CHECKSUM_LEN] {
    let mut hash = Sha256::new();
    hash.update(kind.name().as_bytes());
    hash.update([0]);
    hash.update(head);
    hash.update(payload);
    let mut sum = [0; CHECKSUM_LEN];
    sum.copy_from_slice(&hash.finalize()[..CHECKSUM_LEN]);
    sum
}

/// Encodes `value` as a record, in the oldest version that can hold it.
pub(crate) fn encode_record<T: Serialize>(
    kind: RecordKind,
    value: &T,
) -> Result<Vec<u8>, CodecError> {
    let encode = || to_vec_unlimited(value);
    let (version, payload) = match kind {
        RecordKind::Snapshot => format::in_oldest_version(format::OLDEST_RELEASED, encode),
        _ => format::encode(encode),
    };
    wrap(kind, version, &payload?)
}

/// The format version of the oldest release that can read `command` in the log.
pub fn required_format(command: &CommandBody) -> u16 {
    let (version, _) = format::encode(|| to_vec_unlimited(command));
    version.max(command.first_format())
}

/// The version in the header of a record that has been decoded.
pub(crate) fn version_of(record: &[u8]) -> u16 {
    record.first_chunk().copied().map_or(0, u16::from_be_bytes)
}

fn wrap(kind: RecordKind, version: u16, payload: &[u8]) -> Result<Vec<u8>, CodecError> {
    let too_large = CodecError::TooLarge { what: kind.name(), size: payload.len() };
    let length = u32::try_from(payload.len()).map_err(|_| too_large)?;
    let mut record = Vec::with_capacity(HEADER_LEN + payload.len());
    record.extend_from_slice(&version.to_be_bytes());
    record.extend_from_slice(&length.to_be_bytes());
    let sum = checksum(kind, &record, payload);
    record.extend_from_slice(&sum);
    record.extend_from_slice(payload);
    Ok(record)
}

/// Encodes a record as another release might.
#[cfg(test)]
pub(crate) fn seal_as(kind: RecordKind, version: u16, payload: &[u8]) -> Vec<u8> {
    wrap(kind, version, payload).unwrap()
}

/// Decodes a record, which may be corrupt or from another release.
pub(crate) fn decode_record<T: DeserializeOwned>(
    kind: RecordKind,
    record: &[u8],
) -> Result<T, RecordError> {
    let (head, payload) =
        record.split_at_checked(HEADER_LEN).ok_or(RecordError::Short(record.len()))?;
    let (head, sum) = head.split_at(HEADER_LEN - CHECKSUM_LEN);
    let announced = u32::from_be_bytes([head[2], head[3], head[4], head[5]]) as usize;
    if announced != payload.len() {
        return Err(RecordError::Length { announced, found: payload.len() });
    }
    if checksum(kind, head, payload) != *sum {
        return Err(RecordError::Checksum);
    }
    // checked after the checksum, so that a corrupt version is not mistaken for a later release
    let found = u16::from_be_bytes([head[0], head[1]]);
    let known = kind.version();
    let decode = || from_slice_unlimited(payload);
    let decoded = match kind {
        RecordKind::Snapshot => {
            (1..=known).contains(&found).then(|| format::in_version(found, decode))
        }
        _ => format::decode(found, decode),
    };
    Ok(decoded.ok_or(RecordError::Version { found, known })??)
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_catalog::Catalog;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_record_round_trips_and_any_bit_flip_is_detected(
            text in ".{0,40}", at: prop::sample::Index, bit in 0u8..8
        ) {
            let mut record = encode_record(RecordKind::Vote, &text).unwrap();
            prop_assert_eq!(decode_record::<String>(RecordKind::Vote, &record).unwrap(), text);
            let at = at.index(record.len());
            record[at] ^= 1 << bit;
            prop_assert!(decode_record::<String>(RecordKind::Vote, &record).is_err());
        }

        #[test]
        fn any_bytes_are_refused_without_a_panic(bytes: Vec<u8>) {
            prop_assert!(decode_record::<Vec<String>>(RecordKind::Entry, &bytes).is_err());
        }
    }

    #[test]
    fn a_record_does_not_decode_as_another_kind() {
        let record = encode_record(RecordKind::Purged, &7u64).unwrap();
        assert_eq!(
            decode_record::<u64>(RecordKind::Committed, &record),
            Err(RecordError::Checksum)
        );
    }

    #[test]
    fn a_snapshot_predating_access_policies_and_routes_is_read() {
        let hex: String = include_str!("../tests/catalog.1.hex").split_whitespace().collect();
        let bytes: Vec<u8> = (0..hex.len())
            .step_by(2)
            .map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap())
            .collect();
        let catalog: Catalog =
            decode_record(RecordKind::Snapshot, &seal_as(RecordKind::Snapshot, 1, &bytes)).unwrap();
        assert!(
            catalog.cluster().is_some() && catalog.vip_count() > 0 && catalog.exports().count() > 0
        );
        assert_eq!(
            (catalog.access_policies_after(None).count(), catalog.routes_after(None).count()),
            (0, 0)
        );
        assert_eq!(
            decode_record::<Catalog>(
                RecordKind::Snapshot,
                &encode_record(RecordKind::Snapshot, &catalog).unwrap()
            ),
            Ok(catalog)
        );
    }

    #[test]
    fn a_later_version_is_not_reported_as_damage() {
        let record = seal_as(RecordKind::Vote, 9, b"new");
        assert_eq!(
            decode_record::<u64>(RecordKind::Vote, &record),
            Err(RecordError::Version { found: 9, known: RecordKind::Vote.version() })
        );
    }
}
