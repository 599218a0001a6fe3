//! Reads the memory limit of this process from its control groups, version 1 or 2.

use std::fs::read_to_string;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

/// Version 1 writes a number above this for no limit.
const UNLIMITED: u64 = 1 << 60;

/// The lowest limit of this process's group and its ancestors, and the file that has it.
static LIMIT: LazyLock<Option<(u64, PathBuf)>> = LazyLock::new(|| {
    let groups = read_to_string("/proc/self/cgroup")
        .inspect_err(|error| tracing::debug!(%error, "assuming no memory limit"))
        .ok()?;
    lowest_limit(Path::new("/sys/fs/cgroup"), &groups)
});

/// The memory limit at the first call, in bytes.
pub fn limit() -> Option<u64> {
    LIMIT.as_ref().map(|(bytes, _)| *bytes)
}

/// Whether socket buffers count toward the limit. In version 1, only if they have a limit too.
pub fn counts_socket_buffers() -> bool {
    static COUNTS: LazyLock<bool> = LazyLock::new(|| {
        let Some((_, file)) = &*LIMIT else { return false };
        match read_to_string(file.with_file_name("memory.kmem.tcp.limit_in_bytes")) {
            Ok(text) => text.trim().parse().is_ok_and(|bytes: u64| bytes < UNLIMITED),
            Err(_) => !file.ends_with("memory.limit_in_bytes"),
        }
    });
    *COUNTS
}

/// What all processes that share the limit use of it.
#[derive(Debug, Default, PartialEq)]
pub(super) struct CgroupUsage {
    /// Their private memory, and their objects in the kernel. Each socket takes about 4 KiB there.
    pub(super) private_bytes: u64,
    /// The buffers of their sockets, [if they count](counts_socket_buffers).
    pub(super) socket_bytes: u64,
}

pub(super) fn usage() -> Option<CgroupUsage> {
    usage_in(LIMIT.as_ref()?.1.parent()?)
}

fn usage_in(group: &Path) -> Option<CgroupUsage> {
    let statistics = read_to_string(group.join("memory.stat")).ok()?;
    let sum = |names: &[&str], version_1_file: &str| {
        let file = read_to_string(group.join(version_1_file)).unwrap_or_default();
        let fields = statistics.lines().filter_map(|line| line.split_once(' '));
        let counted = fields.filter(|(name, _)| names.contains(name));
        let values = counted.map(|(_, value)| value).chain(file.lines());
        values.map(|value| value.parse::<u64>().ok()).sum::<Option<u64>>()
    };
    Some(CgroupUsage {
        private_bytes: sum(&["anon", "slab", "total_rss"], "memory.kmem.usage_in_bytes")?,
        socket_bytes: sum(&["sock"], "memory.kmem.tcp.usage_in_bytes")?,
    })
}

/// A container may see its own group at the `mount` point, so missing directories are skipped.
fn lowest_limit(mount: &Path, groups: &str) -> Option<(u64, PathBuf)> {
    let mut files = Vec::new();
    for (controllers, group) in groups.lines().filter_map(parse_line) {
        let names = match controllers {
            "" => ["memory.max", "memory.high"].as_slice(),
            "memory" => &["memory.limit_in_bytes"],
            _ => continue,
        };
        for ancestor in Path::new(group).ancestors() {
            let directory = mount.join(controllers).join(ancestor);
            files.extend(names.iter().map(|name| directory.join(name)));
        }
    }
    let limits = files
        .into_iter()
        .filter_map(|file| Some((read_to_string(&file).ok()?.trim().parse().ok()?, file)));
    limits.filter(|(limit, _)| *limit < UNLIMITED).min()
}

/// The controllers and the relative path in `ID:CONTROLLERS:/PATH`.
fn parse_line(line: &str) -> Option<(&str, &str)> {
    line.split_once(':')?.1.split_once(":/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_on_the_way_to_the_root_counts() {
        let mount = tempfile::tempdir().unwrap();
        for (file, text) in [
            ("pod/memory.max", "300\n"),
            ("pod/sidecar/memory.max", "max\n"),
            ("pod/throttled/memory.high", "200\n"),
            ("memory/memory.limit_in_bytes", "9223372036854771712\n"),
            ("memory/unit/memory.limit_in_bytes", "100\n"),
        ] {
            let file = mount.path().join(file);
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(file, text).unwrap();
        }
        for (groups, expected) in [
            ("0::/pod/sidecar\n", Some(300)),
            ("0::/pod/throttled\n", Some(200)),
            ("4:memory:/unit/hidden\n0::/\n", Some(100)),
            ("4:memory:/\n3:cpu:/unit\n0::/\n", None),
        ] {
            assert_eq!(
                lowest_limit(mount.path(), groups).map(|(bytes, _)| bytes),
                expected,
                "{groups}"
            );
        }
    }

    #[test]
    fn kernel_objects_count_in_both_versions() {
        let group = tempfile::tempdir().unwrap();
        let write = |name, text| std::fs::write(group.path().join(name), text).unwrap();
        write("memory.stat", "anon 100\nfile 4000\nslab 15\nsock 5\n");
        assert_eq!(
            usage_in(group.path()),
            Some(CgroupUsage { private_bytes: 115, socket_bytes: 5 })
        );
        write("memory.stat", "rss 100\ntotal_rss 100\n");
        write("memory.kmem.usage_in_bytes", "30\n");
        write("memory.kmem.tcp.usage_in_bytes", "7\n");
        assert_eq!(
            usage_in(group.path()),
            Some(CgroupUsage { private_bytes: 130, socket_bytes: 7 })
        );
    }
}
