//! Ensures that child processes do not outlive their test.
#![allow(
    unsafe_code,
    reason = "the standard library runs code between fork and exec only by an unsafe function"
)]

use rustix::process::{Signal, set_parent_process_death_signal};
use std::os::unix::process::CommandExt;
use std::process::Command;

/// Makes the kernel kill the child when the spawning thread exits, and puts the child in its own
/// process group.
pub(crate) fn kill_with_parent(command: &mut Command) {
    command.process_group(0);
    // SAFETY: the closure runs in the child between fork and exec, where only async-signal-safe
    // calls are allowed. It makes one system call (prctl) and touches no memory of its own: no
    // allocation, no lock, no environment.
    unsafe {
        command
            .pre_exec(|| set_parent_process_death_signal(Some(Signal::KILL)).map_err(Into::into));
    }
}
