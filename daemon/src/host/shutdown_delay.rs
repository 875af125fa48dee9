//! Checks that logind delays a shutdown for the whole of `shutdown_timeout`.
//!
//! When logind's limit expires, systemd stops other units while the VMs are still leaving, for example a storage daemon
//! that their disks depend on. Belay's package raises the limit, but any drop-in with a later name overrides that.

use super::drop_ins;
use super::examined::Host;
use super::power_button::LOGIND;
use belay_proto::Span;
use belay_proto::check::{Finding, FindingKind};
use belay_proto::text::clean;
use std::path::{Path, PathBuf};

const SETTING: &str = "InhibitDelayMaxSec";
const FOLDER: &str = "/etc/systemd/logind.conf.d";
/// The drop-in that the suggested command writes. It sorts after Belay's `zz-belay.conf`.
const OWN_FILE: &str = "zz-shutdown-delay.conf";
const RELOAD: &str = "systemctl kill --signal=HUP systemd-logind";

pub(super) fn findings(host: &Host) -> Vec<Finding> {
    let [service, object, interface] = LOGIND;
    let property = host.output(&["busctl", "get-property", service, object, interface, "InhibitDelayMaxUSec"]);
    Vec::from_iter(property.and_then(|property| evaluate(&property, host.settings.shutdown_timeout, Path::new("/"))))
}

fn evaluate(property: &str, needed: Span, root: &Path) -> Option<Finding> {
    let delay = Span(property.trim().strip_prefix("t ")?.parse::<u64>().ok()? / 1000);
    if delay >= needed {
        return None;
    }
    let last = last_setting(root);
    let source = match &last {
        Some((file, value)) => format!("The setting that wins is {SETTING}={value} in {}", file.display()),
        None => format!("No file sets {SETTING}"),
    };
    let text = format!(
        "logind delays its shutdown for only {delay}, but shutdown_timeout is {needed}, so other units may stop before \
         its VMs have left. {source}"
    );
    let finding = |text: &str| Finding::new(FindingKind::ShutdownDelay, clean(text));
    if last.is_some_and(|(file, _)| file.file_name().is_some_and(|name| name > OWN_FILE)) {
        return Some(finding(&format!("{text}: raise it there, and run {RELOAD}")));
    }
    // Like the package's default, this leaves the daemon a minute more than the VMs have.
    let seconds = needed.0.div_ceil(1000).saturating_add(60);
    let write = format!(r"printf '[Login]\n{SETTING}={seconds}\n' > {FOLDER}/{OWN_FILE}");
    Some(finding(&text).fixed_by(format!("mkdir -p {FOLDER} && {write} && {RELOAD}")))
}

/// The file with the last assignment, which is the one that applies, and its value.
fn last_setting(root: &Path) -> Option<(PathBuf, String)> {
    let main = drop_ins::with_text(root, &root.join("etc/systemd/logind.conf"));
    let value = |line: &str| Some(line.trim().strip_prefix(SETTING)?.trim_start().strip_prefix('=')?.trim().to_owned());
    let files = [main].into_iter().chain(drop_ins::read(root, "systemd/logind.conf.d"));
    files.rev().find_map(|(file, text)| Some((file, text.lines().rev().find_map(value)?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_delay_below_the_shutdown_timeout_is_found_with_the_file_that_wins() {
        let root = tempfile::tempdir().expect("a folder");
        let found = |property| evaluate(property, Span::seconds(300), root.path());
        let says = |text| found("t 30000000\n").is_some_and(|finding| finding.text.contains(text));
        let put = |file, text| drop_ins::put(root.path(), file, text);
        assert_eq!(["t 300000000\n", "t 18446744073709551615\n", "garbage"].map(found), [None, None, None]);
        put("etc/systemd/logind.conf", "[Login]\n#InhibitDelayMaxSec=5\n");
        assert!(says("No file sets"));
        put("etc/systemd/logind.conf.d/belay.conf", "[Login]\nInhibitDelayMaxSec=20min\n");
        put("usr/lib/systemd/logind.conf.d/other.conf", "[Login]\nInhibitDelayMaxSec = 30\n");
        put("usr/lib/systemd/logind.conf.d/other.conf.bak", "[Login]\nInhibitDelayMaxSec=1\n");
        assert!(says("InhibitDelayMaxSec=30 in /usr/lib/systemd/logind.conf.d/other.conf"));
        put("etc/systemd/logind.conf.d/other.conf", "");
        assert!(says("=20min in /etc/systemd/logind.conf.d/belay.conf"));
        put("run/systemd/logind.conf.d/zzz.conf", "[Login]\nInhibitDelayMaxSec=30\n");
        assert!(says("zzz.conf: raise it there") && found("t 1").is_some_and(|finding| finding.fix.is_none()));
    }
}
