//! A wrapper for the kernel's watchdog device (`watchdog-api` in the kernel's documentation).
//!
//! Opening arms most devices, and the first write arms the others. Closing a device without first writing the magic
//! character `V` feeds it and leaves it armed.
//!
//! Tests use a named pipe in place of the device: each byte is a feeding, and `V` disarms.

// The watchdog ioctls have no safe wrappers.
#![allow(unsafe_code)]

use super::driver::{self, Driver, WatchdogError};
use belay_proto::Span;
use belay_system::UnfitWatchdog;
use nix::errno::Errno;
use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, OwnedFd, RawFd};
use std::os::unix::fs::{FileTypeExt, OpenOptionsExt};
use std::path::Path;
use std::time::Duration;

/// `WDIOS_DISABLECARD`.
const DISABLE: i32 = 1;
/// `WDIOS_ENABLECARD`.
const ENABLE: i32 = 2;

/// How long members need after a membership change until they can feed again: they must synchronise their states and
/// exchange two heartbeats.
const FEEDS_AGAIN_WITHIN: Duration = Duration::from_secs(2);

/// The timeout that the device should have, in whole seconds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RequiredTimeout {
    /// The minimum. With a shorter timeout, the loss of one host could reset the healthy ones.
    pub(super) least: Duration,
    pub(super) wanted: Duration,
}

impl RequiredTimeout {
    /// `settles` is how long the ring takes to detect a lost host and form a new membership. Healthy hosts cannot renew
    /// their leases during that time, so the timeout must outlast it.
    ///
    /// For example, if `settles` is 6.6 s, the minimum is 6.6 s + 2 s, rounded up to 9 s, even if 5 s are configured.
    pub(crate) fn new(configured: Span, settles: Duration) -> Self {
        let whole = |time: Span| Duration::from_secs(time.0.div_ceil(1000));
        let least = whole((settles + FEEDS_AGAIN_WITHIN).into());
        Self { least, wanted: whole(configured).max(least) }
    }
}

/// The earliest and the latest time after a feeding at which the device resets the host.
#[derive(Clone, Copy, Debug)]
pub(super) struct Times {
    pub(super) timeout: Duration,
    pub(super) resets_within: Duration,
}

/// `struct watchdog_info`.
#[repr(C)]
#[derive(Default)]
pub(super) struct Support {
    options: u32,
    firmware_version: u32,
    identity: [u8; 32],
}

nix::ioctl_read!(get_support, b'W', 0, Support);
nix::ioctl_read!(set_options, b'W', 4, i32);
nix::ioctl_readwrite!(set_timeout, b'W', 6, i32);
nix::ioctl_read!(get_timeout, b'W', 7, i32);
nix::ioctl_readwrite!(set_pretimeout, b'W', 8, i32);

#[derive(Debug)]
pub(super) struct Device {
    file: File,
    /// `false` for the named pipe of tests.
    is_real: bool,
}

impl Device {
    pub(super) fn open(path: &Path) -> Result<Self, WatchdogError> {
        let real = path.canonicalize()?;
        let is_real = real.metadata()?.file_type().is_char_device();
        if is_real {
            UnfitWatchdog::find(&real, Path::new("/sys")).map_or(Ok(()), Err)?;
        }
        // The pipe of tests needs a reader. A real device is opened write-only, because SELinux lets systemd store the
        // descriptor only if it is not open for reading.
        let file = OpenOptions::new().read(!is_real).write(true).custom_flags(nix::libc::O_NONBLOCK).open(path)?;
        Ok(Self::of(file)?)
    }

    /// Wraps the descriptor that an earlier daemon left in systemd's file descriptor store.
    pub(super) fn inherited(descriptor: RawFd) -> io::Result<Self> {
        // SAFETY: systemd passed this descriptor to the process, and nothing else uses it.
        Self::of(File::from(unsafe { OwnedFd::from_raw_fd(descriptor) }))
    }

    fn of(file: File) -> io::Result<Self> {
        let kind = file.metadata()?.file_type();
        if !kind.is_char_device() && !kind.is_fifo() {
            return Err(io::Error::other("it is not a watchdog device"));
        }
        Ok(Self { file, is_real: kind.is_char_device() })
    }

    pub(super) fn driver(&self) -> nix::Result<Driver> {
        if !self.is_real {
            return Ok(Driver::of_pipe());
        }
        let mut support = Support::default();
        // SAFETY: the call writes one `watchdog_info`, which lives until it returns.
        unsafe { get_support(self.file.as_raw_fd(), &raw mut support) }?;
        let identity = support.identity.split(|byte| *byte == 0).next().unwrap_or_default();
        Ok(Driver { identity: String::from_utf8_lossy(identity).into_owned(), options: support.options })
    }

    /// Sets the timeout and starts the timer. This feeds the device.
    pub(super) fn start(&self, need: RequiredTimeout) -> Result<Times, WatchdogError> {
        let driver = self.driver()?;
        driver.check()?;
        // Disable the pretimeout, with which `hpwdt` would panic the kernel 9 s before the timeout.
        if_supported(self.call(set_pretimeout, 0))?;
        let [least, wanted] = [need.least, need.wanted].map(|time| i32::try_from(time.as_secs()).unwrap_or(i32::MAX));
        let accepted = driver::negotiate(least, wanted, |seconds| self.call(set_timeout, seconds))?;
        let seconds = accepted.map_or_else(|| self.call(get_timeout, 0), Ok)?;
        if seconds < least {
            return Err(WatchdogError::TooShort(need.least.into()));
        }
        // An inherited device may be disabled: the earlier daemon may have died after disarming it, but before systemd
        // closed the descriptor.
        if_supported(self.call(set_options, ENABLE))?;
        // `ipmi_watchdog` starts its timer only at the first write.
        self.feed()?;
        let timeout = Duration::from_secs(seconds.unsigned_abs().into());
        Ok(Times { timeout, resets_within: driver.resets_within(timeout) })
    }

    /// Reads the device's current timeout, for which an earlier daemon has `reported` this time. A pipe has no timeout, and
    /// returns that time.
    pub(super) fn times(&self, reported: Duration) -> nix::Result<Times> {
        let seconds = self.call(get_timeout, i32::try_from(reported.as_secs()).unwrap_or(i32::MAX))?;
        let timeout = Duration::from_secs(seconds.unsigned_abs().into());
        Ok(Times { timeout, resets_within: self.driver()?.resets_within(timeout).min(reported) })
    }

    /// Makes an ioctl that takes an `int`, and returns the value that the driver leaves in it. A pipe accepts every
    /// value.
    fn call(&self, call: unsafe fn(RawFd, *mut i32) -> nix::Result<i32>, mut number: i32) -> nix::Result<i32> {
        if self.is_real {
            // SAFETY: each of these calls reads or writes one `int`, which lives until it returns.
            unsafe { call(self.file.as_raw_fd(), &raw mut number) }?;
        }
        Ok(number)
    }

    pub(super) fn feed(&self) -> io::Result<()> {
        (&self.file).write_all(&[0])
    }

    /// Disarms the device immediately. The magic close alone would not do that, because systemd still has a copy of the
    /// descriptor.
    pub(super) fn disarm(&self) -> io::Result<()> {
        let disabled = if_supported(self.call(set_options, DISABLE));
        (&self.file).write_all(b"V")?;
        Ok(disabled?)
    }
}

fn if_supported(result: nix::Result<i32>) -> nix::Result<()> {
    match result {
        Ok(_) | Err(Errno::EOPNOTSUPP | Errno::ENOTTY | Errno::EINVAL) => Ok(()),
        Err(error) => Err(error),
    }
}

impl AsFd for Device {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.file.as_fd()
    }
}
