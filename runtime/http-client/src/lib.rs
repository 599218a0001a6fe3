//! The HTTP client for a process's own requests: issuers' keys, telemetry, cloud metadata and
//! health checks. Applications' requests do not pass through it.
//!
//! It keeps no pool, follows no redirect and never uses a proxy by itself. The caller chooses:
//!
//! | Method | Connects |
//! | --- | --- |
//! | [`HttpClient::connect_directly`] | without a proxy |
//! | [`HttpClient::connect_over`] | over a socket that the caller opened with its own options |
//! | [`HttpClient::call_with_proxy_fallback`] | directly, or else through a proxy |
//!
//! [`HttpDeadline`] limits the time of any steps, and [`read_response`] the size of a body.

#![forbid(unsafe_code)]

mod client;
mod connection;
mod deadline;
mod error;
pub mod happy_eyeballs;
pub mod proxy;

pub use client::HttpClient;
pub use connection::{HttpConnection, HttpProtocol, read_response};
pub use deadline::HttpDeadline;
pub use error::HttpClientError;
pub use hyper::body::Incoming;
