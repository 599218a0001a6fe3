//! Formats errors for logs.

use std::error::Error;

/// The message of `error`, followed by those of its sources.
pub(crate) fn with_causes(error: &dyn Error) -> String {
    let chain = std::iter::successors(Some(error), |&error| error.source());
    chain.map(ToString::to_string).collect::<Vec<_>>().join(": ")
}
