//! Makes glibc's allocator return memory to the operating system.
#![allow(unsafe_code, reason = "no library wraps malloc_trim and mallopt")]

/// Releases free memory that the allocator would otherwise keep because of fragmentation. It scans
/// all free memory, so it may block.
pub fn trim() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    // SAFETY: `malloc_trim` takes only an integer, is thread-safe, and touches no allocated memory.
    unsafe {
        libc::malloc_trim(0);
    }
}

/// Stops glibc from raising its thresholds to the largest block freed so far. Each thread's arena
/// would then keep twice that size, out of the reach of [`trim`].
pub fn fix_thresholds() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    // SAFETY: `mallopt` takes only integers, and `free` changes the same settings at any time.
    unsafe {
        libc::mallopt(libc::M_MMAP_THRESHOLD, 1 << 20);
        libc::mallopt(libc::M_TRIM_THRESHOLD, 1 << 20);
    }
}
