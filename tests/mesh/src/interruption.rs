//! Socket calls that a signal interrupts.

use std::io::{self, ErrorKind};

/// Continues a read that a signal has interrupted. Linux does not do that for sockets with a
/// timeout, and the exit of any other test's child process can cause such a signal.
pub fn uninterrupted<T>(mut read: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        match read() {
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            result => return result,
        }
    }
}
