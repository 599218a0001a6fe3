//! The `causeway` binary. Its commands are in `causeway-cli`, so that they can be optimized for
//! size: the level of this crate applies to the whole program when it is linked.

#![forbid(unsafe_code)]

fn main() -> std::process::ExitCode {
    causeway_cli::run(env!("CAUSEWAY_RELEASE"))
}
