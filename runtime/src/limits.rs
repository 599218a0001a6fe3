//! The limit on open file descriptors. A mesh process needs one for each application connection.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::io;

/// Raises the soft limit on open descriptors to the hard limit and returns both. `u64::MAX` means
/// unlimited.
///
/// # Errors
/// The OS refused, and the limits are unchanged.
pub fn raise_nofile() -> io::Result<(u64, u64)> {
    let before = getrlimit(Resource::Nofile);
    if before.current != before.maximum {
        setrlimit(Resource::Nofile, Rlimit { current: before.maximum, maximum: before.maximum })?;
    }
    let after = getrlimit(Resource::Nofile);
    Ok((after.current.unwrap_or(u64::MAX), after.maximum.unwrap_or(u64::MAX)))
}

/// The current limit on open descriptors. `u64::MAX` means unlimited.
pub fn nofile() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_soft_limit_becomes_the_hard_limit() {
        let hard = getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX);
        assert_eq!(raise_nofile().unwrap(), (hard, hard));
        assert_eq!(raise_nofile().unwrap(), (hard, hard));
        assert_eq!(nofile(), hard);
    }
}
