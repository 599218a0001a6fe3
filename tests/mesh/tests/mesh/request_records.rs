//! What sidecars record of requests: spans, access log lines, and their own status.

mod access_log;
mod collector;
mod span_receiver;
mod status;
mod traces;
