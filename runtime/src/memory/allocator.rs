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

/// Limits the free memory that glibc keeps at the end of each arena, out of the reach of [`trim`].
/// It would otherwise allow twice the largest block freed so far, in eight arenas per processor.
pub fn fix_thresholds() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    {
        // SAFETY: `mallopt` takes only integers, and changes settings under the allocator's lock.
        let set = |setting, value| unsafe { libc::mallopt(setting, value) };
        set(libc::M_MMAP_THRESHOLD, 1 << 20);
        set(libc::M_TRIM_THRESHOLD, 128 << 10);
        if std::env::var_os("MALLOC_ARENA_MAX").is_none()
            && let Ok(processors) = std::thread::available_parallelism()
        {
            set(libc::M_ARENA_MAX, processors.get().try_into().unwrap_or(libc::c_int::MAX));
        }
    }
}
