//! Finds the disks whose image QEMU has switched without libvirt's knowledge (S15 in ARCHITECTURE.md).
//!
//! The agent asks QEMU's monitor which image each disk has. libvirt marks a domain as tainted for that, so the agent asks
//! only if the open files raise a doubt (`open_images`). QEMU switches only when libvirt tells it to, so a result holds
//! until libvirt writes its status file or is restarted.

use super::context::{CheckedImages, Context, FoundSwitch, Session};
use super::faults::failed;
use crate::log::log;
use crate::{lookup, open_images, storage};
use belay_config::definition::{Drive, Location, Switch, disk_with_alias};
use belay_proto::agent::Fault;
use belay_system::lock;
use serde_json::Value;
use virt::domain::Domain;

/// The images of a running domain that libvirt does not know. `live` is its XML.
pub(super) fn find(session: &Session<'_>, name: &str, domain: &Domain, live: &str) -> Result<Vec<FoundSwitch>, Fault> {
    let (context, paths) = (session.context, &session.context.claim_paths);
    let Some(pid) = context.domains.live_process(name).map(|process| process.pid()) else { return Ok(Vec::new()) };
    let (status_written, last) = (context.domains.drives_changed(name), last_check(context, name, pid));
    let is_current =
        |last: &CheckedImages| last.status_written == status_written && session.connection.continues(&last.connection);
    // During a snapshot, it is normal for QEMU to be ahead of the status file.
    if last.as_ref().is_some_and(is_current) || context.domains.emulators.has_snapshot_job(name) {
        return Ok(last.map(|last| last.switches).unwrap_or_default());
    }
    let written = storage::written_files(pid);
    let Some(status) = context.domains.emulators.status(name) else { return Ok(Vec::new()) };
    let drives = session.ask("looking its disks up", |connect| Ok(lookup::resolved(connect, Drive::all(&status))))?;
    let (known, mut switches) = (last.map(|last| last.switches).unwrap_or_default(), Vec::new());
    if !known.is_empty() || open_images::are_in_doubt(paths, &written, &status, &drives) {
        let ask = || domain.qemu_monitor_command(r#"{"execute":"query-block"}"#, 0);
        let answer = session.ask("asking QEMU for its images", |_| ask())?;
        let claimed = read_switches(&answer, live, &drives)
            .ok_or_else(|| failed(format!("the QEMU of {name} has not said which images it uses")))?;
        for switch in claimed {
            if let Some(found) = known.iter().find(|found| found.switch == switch) {
                // Checking it again could fail on storage that has begun to hang.
                switches.push(found.clone());
            } else if open_images::is_real(paths, &written, &drives, &switch) {
                log!(
                    "warning: libvirt does not know that disk {} of {name} has switched to {}",
                    switch.target,
                    switch.path
                );
                switches.push(FoundSwitch { is_trusted: open_images::is_trustworthy(paths, &drives, &switch), switch });
            }
        }
    }
    let checked = CheckedImages { pid, status_written, connection: session.connection.identity(), switches };
    lock(&context.checked_images).insert(name.to_owned(), checked.clone());
    Ok(checked.switches)
}

/// Whether libvirt knows all that became of the disks of a domain that has ended here: it agreed with QEMU at the last
/// check, and has not been restarted since.
pub(super) fn libvirt_has_kept_track(session: &Session<'_>, name: &str) -> bool {
    let checked = lock(&session.context.checked_images);
    checked.get(name).is_some_and(|last| last.switches.is_empty() && session.connection.continues(&last.connection))
}

/// Has the notes beside the images updated for a process about which libvirt cannot be asked.
pub(super) fn note_without_libvirt(context: &Context, name: &str, pid: u32) {
    let known = last_check(context, name, pid).map(|last| last.switches).unwrap_or_default();
    context.note_writer.observe_process(name, pid, known.into_iter().map(|found| found.switch).collect());
}

fn last_check(context: &Context, name: &str, pid: u32) -> Option<CheckedImages> {
    lock(&context.checked_images).get(name).filter(|last| last.pid == pid).cloned()
}

/// Compares the answer to `query-block` with libvirt's drives.
fn read_switches(answer: &str, live: &str, drives: &[Drive]) -> Option<Vec<Switch>> {
    let switch = |device: &Value| {
        let (qdev, inserted) = (device.get("qdev")?.as_str()?, device.get("inserted")?);
        let target =
            disk_with_alias(live, |alias| qdev.split('/').any(|part| part.trim_end_matches("-device") == alias))?;
        let named = drives.iter().find(|drive| drive.writable && drive.target == target)?;
        let (path, format) = top_image(inserted)?;
        let differs = match &named.location {
            Location::Path(own) => *own != path,
            Location::Network(_) => true,
            // libvirt cannot say which path this volume has.
            Location::Volume(_) => false,
        };
        differs.then_some(Switch { target, path, format })
    };
    let answer: Value = serde_json::from_str(answer).ok()?;
    Some(answer.get("return")?.as_array()?.iter().filter_map(switch).collect())
}

/// The path and the format of the image that a device writes to, unless that is on a server.
fn top_image(inserted: &Value) -> Option<(String, String)> {
    let text = |node: &Value, key: &str| Some(node.get(key)?.as_str()?.to_owned());
    let (mut path, mut format) = (text(inserted, "file")?, text(inserted, "drv")?);
    // If a path does not say all, as below a filter, QEMU describes each node, with the next one as its `file`.
    if let Some(description) = path.strip_prefix("json:") {
        let description: Value = serde_json::from_str(description).ok()?;
        let mut node = &description;
        while let Some(below) = node.get("file") {
            (format, node) = (text(node, "driver")?, below);
        }
        path = text(node, "filename")?;
    }
    // A raw image needs no node for its format, so the driver can be that of the file or of a filter.
    let is_raw = ["file", "host_device", "copy-on-read", "copy-before-write", "throttle"].contains(&format.as_str());
    let format = if is_raw { "raw".to_owned() } else { format };
    let is_printable = belay_proto::text::clean(&path) == path && format.chars().all(|it| it.is_ascii_alphanumeric());
    (path.starts_with('/') && is_printable).then_some((path, format))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    const LIVE: &str = "<domain><devices><disk><source file='/a'/><target dev='vda'/><alias name='virtio-disk0'/></disk>\
                        </devices></domain>";

    fn switches(inserted: &Value) -> Vec<(String, String)> {
        let device = json!({"qdev": "/machine/peripheral/virtio-disk0/virtio-backend", "inserted": inserted});
        let answer = json!({"return": [{"qdev": "ide0-0-0"}, device]}).to_string();
        let switches = read_switches(&answer, LIVE, &Drive::all(LIVE)).expect("an answer");
        switches.into_iter().map(|it| (it.path, it.format)).collect()
    }

    #[test]
    fn the_image_of_a_device_is_found_also_below_a_filter() {
        let switch = |format: &str| [("/b".to_owned(), format.to_owned())];
        assert_eq!(switches(&json!({"file": "/a", "drv": "qcow2"})), []);
        assert_eq!(switches(&json!({"file": "/b", "drv": "qcow2"})), switch("qcow2"));
        assert_eq!(switches(&json!({"file": "/b", "drv": "file"})), switch("raw"));
        let nodes = json!({"driver": "copy-on-read", "file": {"driver": "qcow2", "file": {"filename": "/b"}}});
        assert_eq!(switches(&json!({"file": format!("json:{nodes}"), "drv": "copy-on-read"})), switch("qcow2"));
        assert_eq!(read_switches(r#"{"error":{}}"#, LIVE, &[]), None);
    }
}
