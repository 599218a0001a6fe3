//! Streaming responses with one JSON object per line.

use crate::error::CliError;
use anyhow::Result;
use serde::de::DeserializeOwned;
use std::io::{BufRead, BufReader, Read};
use ureq::http::Response;
use ureq::{Body, BodyReader};

/// Maximum line length. Fits a service with a thousand endpoints.
const MAX_LINE_BYTES: u64 = 4 << 20;

/// Reader for a streaming response.
pub(crate) struct WatchStream {
    body: BufReader<BodyReader<'static>>,
}

impl WatchStream {
    pub(super) fn new(response: Response<Body>) -> Self {
        Self { body: BufReader::new(response.into_body().into_reader()) }
    }

    /// Blocks until the next object arrives. Returns `None` when the gateway ends the stream.
    pub(crate) fn next<T: DeserializeOwned>(&mut self) -> Result<Option<T>> {
        loop {
            let mut line = Vec::new();
            let read = self.body.by_ref().take(MAX_LINE_BYTES).read_until(b'\n', &mut line);
            read.map_err(|error| watch_ended(error.to_string()))?;
            if line.is_empty() {
                return Ok(None);
            }
            // Empty lines are keepalives.
            if line.iter().any(|byte| !byte.is_ascii_whitespace()) {
                return match serde_json::from_slice(&line) {
                    Ok(event) => Ok(Some(event)),
                    Err(error) => {
                        Err(watch_ended(format!("cannot parse an event: {error}")).into())
                    }
                };
            }
        }
    }
}

/// The error for a watch that has ended.
pub(crate) fn watch_ended(cause: impl Into<String>) -> CliError {
    CliError::new("watch_ended", "the watch ended")
        .cause(cause)
        .fix("run it again: it starts with a full snapshot")
}
