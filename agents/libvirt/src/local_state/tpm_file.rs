//! Support for a TPM whose state is a single file (`<source type="file">`, since libvirt 10.10).

use super::LocalStateFiles;
use crate::threads::spawn;
use belay_proto::local_state::Part;
use belay_system::lock;
use nix::unistd::User;
use std::sync::Arc;
use std::time::Duration;

const READ_EVERY: Duration = Duration::from_secs(1);

impl LocalStateFiles {
    /// Starts a thread that polls the file until the domain stops, and returns whether it was started. swtpm writes the
    /// file through a shared mapping, for which inotify has no events.
    pub(super) fn poll_tpm(self: &Arc<Self>, name: &str) -> bool {
        let (this, owned_name) = (Arc::clone(self), name.to_owned());
        let poll = move || {
            let known = this.known(&owned_name);
            loop {
                std::thread::sleep(READ_EVERY);
                let mut known = lock(&known);
                this.report_files(&owned_name, &mut known, Part::Tpm);
                if !this.folders.runs(&owned_name) {
                    known.is_polled = false;
                    return;
                }
            }
        };
        self.folders.runs(name) && spawn("tpm", poll)
    }

    /// The user as which libvirt runs swtpm. libvirt changes the owner of a state directory to that user, but not of a
    /// single file.
    pub(super) fn swtpm_user(&self) -> Option<u32> {
        let settings = std::fs::read_to_string(self.folders.defined.with_file_name("qemu.conf")).unwrap_or_default();
        // The shipped `qemu.conf` has the build's default as a commented-out setting.
        let setting = |key: &str| {
            let value = settings.lines().find_map(|line| line.trim().strip_prefix(key)?.trim().strip_prefix('='))?;
            value.split(['"', '\'']).nth(1)
        };
        let name = setting("swtpm_user").or_else(|| setting("#swtpm_user")).unwrap_or("tss");
        User::from_name(name).ok().flatten().map(|user| user.uid.as_raw()).or_else(|| name.parse().ok())
    }
}
