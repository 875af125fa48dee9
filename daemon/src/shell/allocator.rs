//! Makes the C library give large buffers back to the kernel.
//!
//! When a program frees a large buffer, glibc raises the size from which it maps buffers separately, up to 32 MiB. The daemon would
//! then keep the memory of its snapshots and configurations for ever. Fixed sizes switch that off (mallopt(3)).

#![allow(unsafe_code)] // `mallopt` has no safe wrapper.

/// Call this before the first thread starts.
pub fn set_up() {
    #[cfg(target_env = "gnu")]
    for (parameter, bytes) in [(libc::M_MMAP_THRESHOLD, 256 * 1024), (libc::M_TRIM_THRESHOLD, 4 * 1024 * 1024)] {
        // SAFETY: the call takes two numbers, and changes only how later calls of malloc get their memory.
        unsafe { libc::mallopt(parameter, bytes) };
    }
}
