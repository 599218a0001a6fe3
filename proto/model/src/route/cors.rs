//! The CORS filter (Fetch standard).

use super::{CorsMethod, HeaderKey, OriginPattern};
use crate::{BoundedU32, BoundedVec};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Controls which cross-origin requests browsers allow.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Cors {
    /// Allowed origins: `https://shop.example`, `https://*.shop.example` or *.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    pub allow_origins: BoundedVec<OriginPattern, 0, 64>,
    /// Allowed methods in addition to GET, HEAD and POST; * for all.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    pub allow_methods: BoundedVec<CorsMethod, 0, 16>,
    /// Request headers that scripts may send; * for all.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    pub allow_headers: BoundedVec<HeaderKey, 0, 64>,
    /// Response headers that scripts may read; * for all.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    pub expose_headers: BoundedVec<HeaderKey, 0, 64>,
    /// Whether requests may include credentials such as cookies.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[schemars(extend("default" = false))]
    pub allow_credentials: bool,
    /// How long browsers may cache a preflight response, in seconds.
    #[schemars(title = "seconds")]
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
