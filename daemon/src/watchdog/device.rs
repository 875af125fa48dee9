//! The watchdog device of the kernel (watchdog-api in the kernel's documentation).
//!
//! Opening arms most devices, and the first write arms the others. If a device is closed without the letter `V`, it is fed and
//! stays armed. Tests use a named pipe instead: each byte is a feeding, and `V` disarms.

// The calls of the kernel's interface have no safe form.
#![allow(unsafe_code)]

use super::driver::{self, Driver};
use super::{Need, Times, WatchdogError};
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
    /// It is not a pipe.
    is_real: bool,
}

impl Device {
    pub(super) fn open(path: &Path) -> Result<Self, WatchdogError> {
        let real = path.canonicalize()?;
        let is_real = real.metadata()?.file_type().is_char_device();
        if is_real {
            UnfitWatchdog::find(&real, Path::new("/sys")).map_or(Ok(()), Err)?;
        }
        // A pipe needs a reader. SELinux lets systemd keep a device only if it is not open for reading.
        let file = OpenOptions::new().read(!is_real).write(true).custom_flags(nix::libc::O_NONBLOCK).open(path)?;
        Ok(Self::of(file)?)
    }

    /// The device that a former daemon has armed and left to systemd.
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

    /// Sets the timeout and lets the clock run. This feeds the device.
    pub(super) fn start(&self, need: Need) -> Result<Times, WatchdogError> {
        let driver = self.driver()?;
        driver.check()?;
        // `hpwdt` would let the kernel panic 9 s before the timeout.
        if_supported(self.call(set_pretimeout, 0))?;
        let [least, wanted] = [need.least, need.wanted].map(|time| i32::try_from(time.as_secs()).unwrap_or(i32::MAX));
        let accepted = driver::negotiate(least, wanted, |seconds| self.call(set_timeout, seconds))?;
        let seconds = accepted.map_or_else(|| self.call(get_timeout, 0), Ok)?;
        if seconds < least {
            return Err(WatchdogError::TooShort(need.least.into()));
        }
        // The former daemon may have died after it disarmed the device, and before systemd closed it.
        if_supported(self.call(set_options, ENABLE))?;
        // `ipmi_watchdog` starts at the first write.
        self.feed()?;
        let timeout = Duration::from_secs(seconds.unsigned_abs().into());
        Ok(Times { timeout, resets_within: driver.resets_within(timeout) })
    }

    /// The timeout that is set. A pipe has the expected one.
    pub(super) fn timeout(&self, expected: Duration) -> nix::Result<Duration> {
        let seconds = self.call(get_timeout, i32::try_from(expected.as_secs()).unwrap_or(i32::MAX))?;
        Ok(Duration::from_secs(seconds.unsigned_abs().into()))
    }

    /// Makes one of the calls above that take a number, and returns the number that the driver leaves. A pipe accepts all.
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

    /// Disarms it at once. Closing alone would not be enough, because systemd has a copy of the descriptor.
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
