//! Which scripts of other origins browsers let read the answers (CORS, Fetch standard).

use super::{BoundedU32, BoundedVec, CorsMethod, HeaderKey, OriginPattern};
use serde::{Deserialize, Serialize};

/// What browsers are told of scripts that come from elsewhere.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Cors {
    /// Where they may come from.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    pub allow_origins: BoundedVec<OriginPattern, 0, 64>,
    /// The methods that they may use beside GET, HEAD and POST.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    pub allow_methods: BoundedVec<CorsMethod, 0, 16>,
    /// The headers that they may send; `*` for all.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    pub allow_headers: BoundedVec<HeaderKey, 0, 64>,
    /// The headers of answers that they may read; `*` for all.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    pub expose_headers: BoundedVec<HeaderKey, 0, 64>,
    /// Whether cookies and other credentials may go along.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub allow_credentials: bool,
    /// For how many seconds browsers may remember what they were told.
    pub max_age: BoundedU32<1, { i32::MAX as u32 }>,
}

impl Default for Cors {
    fn default() -> Self {
        Self {
            allow_origins: BoundedVec::default(),
            allow_methods: BoundedVec::default(),
            allow_headers: BoundedVec::default(),
            expose_headers: BoundedVec::default(),
            allow_credentials: false,
            max_age: BoundedU32::clamped(5),
        }
    }
}
