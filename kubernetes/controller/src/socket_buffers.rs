//! Raises a node's limits for socket buffers, which its pods cannot do for themselves.

use std::path::Path;
use std::{fs, io};

/// As in the packages' `60-causeway.conf`.
const LIMIT_BYTES: u64 = 16 << 20;

/// Raises `net.core.rmem_max` and `net.core.wmem_max`, unless they are higher already.
///
/// # Errors
/// One of them cannot be read or written.
pub fn raise_socket_buffers() -> io::Result<()> {
    ["rmem_max", "wmem_max"].into_iter().try_for_each(|name| {
        raise(&Path::new("/proc/sys/net/core").join(name))
            .map_err(|error| io::Error::other(format!("cannot raise net.core.{name}: {error}")))
    })
}

fn raise(file: &Path) -> io::Result<()> {
    let current: u64 = fs::read_to_string(file)?.trim().parse().map_err(io::Error::other)?;
    if current < LIMIT_BYTES {
        fs::write(file, LIMIT_BYTES.to_string())?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_is_never_lowered() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for (before, after) in [("212992\n", "16777216"), ("33554432\n", "33554432\n")] {
            fs::write(&file, before).unwrap();
            raise(file.path()).unwrap();
            assert_eq!(fs::read_to_string(&file).unwrap(), after);
        }
    }
}
