//! Checks that the watchdog's driver is loaded at boot although it is blacklisted, as Ubuntu does with all of them.
//!
//! Both udev and `modules-load.d` obey the blacklist, but `modprobe NAME` does not. So a driver that was loaded by hand
//! works until the next boot. Belay's unit `belay-watchdog-driver` ignores the blacklist too.

use super::drop_ins;
use super::examined::Host;
use super::watchdog::FIX;
use belay_proto::check::{Finding, FindingKind};
use belay_proto::text::clean;
use std::fs;
use std::path::Path;

/// The driver that works on any host.
const SOFTDOG: &str = "softdog";

pub(super) fn findings(host: &Host) -> Vec<Finding> {
    if !host.watchdog || host.settings.loads_watchdog_driver {
        return Vec::new();
    }
    let Some(finding) = evaluate(Path::new("/")) else { return Vec::new() };
    let is_enabled = host.output(&["systemctl", "is-enabled", "belay-watchdog-driver"]).is_some();
    if is_enabled { Vec::new() } else { vec![finding] }
}

fn evaluate(root: &Path) -> Option<Finding> {
    // Without a device, nothing tells which driver the hardware needs, because the daemon cannot see the modules.
    let driver = if root.join("dev/watchdog").exists() { loaded_driver(root)? } else { SOFTDOG.to_owned() };
    let place = blacklisted_in(root, &driver)?;
    let text = format!(
        "the watchdog driver {driver} is blacklisted in {place}, so neither udev nor modules-load.d loads it at boot"
    );
    Some(Finding::new(FindingKind::WatchdogDriver, clean(&text)).fixed_by(FIX))
}

/// The module that provides `/dev/watchdog`. `None` if the driver is built into the kernel, or unknown.
fn loaded_driver(root: &Path) -> Option<String> {
    if let Ok(module) = fs::read_link(root.join("sys/class/watchdog/watchdog0/device/driver/module")) {
        return Some(module.file_name()?.to_str()?.to_owned());
    }
    // These two have no parent device. Only a loadable module has an `initstate`.
    let is_loaded = |name: &&str| root.join("sys/module").join(name).join("initstate").exists();
    ["ipmi_watchdog", SOFTDOG].into_iter().find(is_loaded).map(str::to_owned)
}

fn blacklisted_in(root: &Path, driver: &str) -> Option<String> {
    // modprobe treats hyphens and underscores in a name alike.
    let is_driver = |name: &str| name.replace('-', "_") == driver;
    let blacklists = |line: &str| {
        let mut words = line.split_whitespace();
        words.next() == Some("blacklist") && words.next().is_some_and(is_driver)
    };
    if let Some((file, _)) = drop_ins::read(root, "modprobe.d").iter().find(|(_, text)| text.lines().any(blacklists)) {
        return Some(file.display().to_string());
    }
    let options = fs::read_to_string(root.join("proc/cmdline")).ok()?;
    let mut lists = options.split_whitespace().filter_map(|option| option.strip_prefix("modprobe.blacklist="));
    lists.any(|list| list.split(',').any(is_driver)).then(|| "the kernel's command line".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_blacklisting_of_the_driver_that_the_host_needs_is_found() {
        let root = tempfile::tempdir().expect("a folder");
        let put = |file, text| drop_ins::put(root.path(), file, text);
        let says = |text| evaluate(root.path()).is_some_and(|finding| finding.text.contains(text));
        put("etc/modprobe.d/own.conf", "# blacklist softdog\nblacklist mei_wdt\n");
        assert_eq!(evaluate(root.path()), None);
        put("lib/modprobe.d/kernel.conf", "blacklist iTCO-wdt\nblacklist softdog\n");
        assert!(says("softdog is blacklisted in /lib/modprobe.d/kernel.conf"));
        put("dev/watchdog", "");
        assert_eq!(evaluate(root.path()), None, "the driver is built in");
        put("sys/module/softdog/initstate", "live\n");
        assert!(says("softdog is blacklisted"));
        put("sys/class/watchdog/watchdog0/device/driver/uevent", "");
        let link = root.path().join("sys/class/watchdog/watchdog0/device/driver/module");
        std::os::unix::fs::symlink("../../module/iTCO_wdt", link).expect("a link");
        assert!(says("iTCO_wdt is blacklisted in /lib"));
        put("etc/modprobe.d/kernel.conf", "");
        assert_eq!(evaluate(root.path()), None, "the file is masked");
        put("proc/cmdline", "ro modprobe.blacklist=nouveau,iTCO_wdt\n");
        assert!(says("the kernel's command line"));
    }
}
