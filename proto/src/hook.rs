//! The files that libvirt's hook reads before it lets libvirt start a VM (`packaging/libvirt-hook`).
//!
//! libvirt blocks while the hook runs, so the hook reads files instead of asking `belayd`, which may hang.
//!
//! | file | contents |
//! |---|---|
//! | `/run/belay/vms/NAME` | `start` if libvirt may start this protected VM here without Belay. The second line says why not |
//! | `/run/belay/vms/uuid=UUID` | A protected VM has this UUID. The second line says why a domain with another name must not start |
//! | `/run/belay/alive` | Until when `belayd` counts as alive, and whether it has quorum |
//! | `/run/belay/permits/NAME` | Until when libvirt may start the VM in any case. With the word [`ALONE`], only while `belayd` has no quorum here |
//! | `/run/belay/arrivals/NAME` | The hook's own note: until when it expects the start of a migrating VM, and then that it has admitted one |
//! | `/run/belay/handed-over` | Empty, and read only by `belayd`. While it exists, `belayd` does not count as alive |
//! | `/var/lib/belay/vms/NAME`, `uuid=UUID` | Empty. Protects the VM after a boot, until `belayd` has joined |
//!
//! Times are in seconds since the host booted, as in `/proc/uptime`, so changes of the wall clock have no effect.

use std::path::{Path, PathBuf};
use std::time::Duration;

/// The directory with a file for each protected VM.
pub const VMS: &str = "vms";
/// The directory with permits.
pub const PERMITS: &str = "permits";
/// Marks the permit of an administrator.
pub const ALONE: &str = "alone";
/// The directory in which the hook records incoming migrations.
pub const ARRIVALS: &str = "arrivals";
/// The file that `belayd` renews.
pub const ALIVE: &str = "alive";
/// The file that exists from the beginning of a hand-over until the host has quorum again.
pub const HANDED_OVER: &str = "handed-over";

/// A dummy VM for testing the hook, which always refuses to start it and prints [`WORKS`].
///
/// Its file in [`VMS`] also marks that directory as complete, with a file for every protected VM.
pub const TEST: &str = "belay-hook-test";
/// The hook's answer about [`TEST`].
pub const WORKS: &str = "Belay's hook works.";
/// Its answer if it cannot use its files.
pub const BLIND: &str = "Belay's hook cannot use its files.";

/// The file of a VM in one of these directories. `None` for a name that is not a valid file name; the hook lets such a
/// VM start.
#[must_use]
pub fn file(folder: &Path, vm: &str) -> Option<PathBuf> {
    (!vm.contains('/') && !["", ".", ".."].contains(&vm)).then(|| folder.join(vm))
}

/// The name under which [`VMS`] has the UUID of a protected VM.
#[must_use]
pub fn by_uuid(uuid: &str) -> String {
    format!("uuid={uuid}")
}

/// The uptime in seconds at which `within` will have passed. `uptime` is the text of `/proc/uptime`.
#[must_use]
pub fn until(uptime: &str, within: Duration) -> Option<u64> {
    let now: u64 = uptime.split('.').next()?.parse().ok()?;
    now.checked_add(within.as_secs())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_counts_from_the_boot() {
        assert_eq!(until("1234.56 9999.00\n", Duration::from_secs(6)), Some(1240));
        assert_eq!(until("", Duration::ZERO), None);
    }

    #[test]
    fn a_name_never_leads_out_of_the_folder() {
        let folder = Path::new("/run/belay/vms");
        assert_eq!(file(folder, "Home Assistant"), Some(folder.join("Home Assistant")));
        assert_eq!(["", ".", "..", "../alive", "/etc/passwd"].map(|name| file(folder, name)), [const { None }; 5]);
    }
}
