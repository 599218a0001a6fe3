//! The client's configuration, from gateway messages to published values and the state file.

mod cluster;
mod histories;
mod kinds;
mod messages;
mod sidecar;
