//! Shared by the fuzz targets: input splitting and round-trip checks.

use causeway_model::format;
use causeway_wire::codec;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fmt::Debug;
use std::sync::LazyLock;
use tokio::runtime::{Builder, Runtime};

/// Runs `future` on the calling thread.
pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    static RUNTIME: LazyLock<Runtime> =
        LazyLock::new(|| Builder::new_current_thread().enable_all().build().unwrap());
    RUNTIME.block_on(future)
}

/// Splits an input into parts, each with a 2-byte length prefix in network byte order. A truncated
/// part ends the input.
pub fn parts(mut input: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (length, rest) = input.split_first_chunk::<2>()?;
        let (part, rest) = rest.split_at_checked(usize::from(u16::from_be_bytes(*length)))?;
        input = rest;
        Some(part)
    })
}

/// Decodes `bytes`, which lack a header, in the oldest format version in which they are valid.
pub fn decode_any_version<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    (1..=format::LATEST)
        .find_map(|header| format::decode(header, || codec::from_slice(bytes))?.ok())
}

/// Checks that a decoded `value` encodes to bytes that decode to the same value. The bytes may
/// differ from the input, because numbers and addresses have several encodings.
pub fn assert_round_trips<T: Serialize + DeserializeOwned + PartialEq + Debug>(value: &T) {
    let written = codec::to_vec_unlimited(value).expect("what was read can be written");
    let read: T = codec::from_slice_unlimited(&written).expect("what was written can be read");
    assert_eq!(&read, value);
}
