//! `belay vm permit`: lets libvirt start a VM on this host without the cluster. After the loss of most hosts there is no
//! quorum, and libvirt's hook refuses each start. A wrong permit destroys data, so the command explains the risk and asks
//! for the name of the VM.

use crate::shared::config::versions::Versions;
use crate::shared::console::{Console, Failure};
use crate::shared::daemon::connect;
use belay_proto::ServiceName;
use belay_proto::hook::{ALONE, PERMITS, file, until};
use belay_proto::text::word;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

const HOLDS_FOR: Duration = Duration::from_secs(300);

pub(super) fn run(socket: &Path, vm: &ServiceName, sure: bool, console: &mut Console) -> Result<u8, Failure> {
    let (name, typed) = (vm.name(), word(vm.name()));
    if connect(socket).is_ok_and(|(_, status)| status.quorate) {
        let text = format!(
            "the cluster has quorum, and knows where {name} runs. To start it: belay enable {}",
            word(vm.as_str())
        );
        return Err(Failure::of(text));
    }
    if !sure {
        let answer = console.typed(&format!(
            "About to let libvirt start {name} on this host without the cluster.\n\
             If it runs on another host, or another host starts it later, its disks are\n\
             destroyed: go and see that all other hosts are off, and keep them off. If some of\n\
             them still work, repair the cluster instead: belay doctor\n\n\
             To go on, type the name of the VM: "
        ))?;
        if answer != name {
            console.print("Aborted.\n")?;
            return Ok(1);
        }
    }
    permit(socket.parent().unwrap_or(Path::new("/")), name)
        .map_err(|error| Failure::cannot("write the permit", &error))?;
    console.print(&format!("libvirt may start {name} here within 5 minutes: virsh start --force-boot {typed}\n"))?;
    // Without the daemon, which may hang.
    if let Some(file) = Versions::of_vm(name, PathBuf::new()).newest_file() {
        console.print(&format!("If libvirt does not know it: virsh create {}\n", word(&file)))?;
    }
    Ok(0)
}

fn permit(run: &Path, name: &str) -> io::Result<()> {
    let until = until(&fs::read_to_string("/proc/uptime")?, HOLDS_FOR).ok_or(io::ErrorKind::InvalidData)?;
    let folder = run.join(PERMITS);
    let permit = file(&folder, name).ok_or(io::ErrorKind::InvalidFilename)?;
    fs::create_dir_all(folder)?;
    fs::write(permit, format!("{until} {ALONE}\n"))
}
