//! Enables the features that the tests and the controller add to the dependencies of `causeway`.
//!
//! This crate is a default member of the workspace, so `cargo run` and `cargo test --workspace`
//! compile each dependency once. `cargo install` and builds with `-p causeway` do not get these
//! features. `.ci/run features` lists the missing ones.

use {hickory_proto as _, tokio as _, tower as _, tungstenite as _};
