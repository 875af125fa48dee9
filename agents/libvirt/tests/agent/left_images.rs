//! A domain does not start from an image that it has left, although the cluster has not heard of the switch.

use crate::agent::{Agent, stop, wait_until};
use crate::embedded::{Embedded, kill};
use crate::guest::{uuid, with_disk};
use crate::libvirtd::{Host, path};
use belay_proto::agent::{AgentEvent, Answer, CallKind};
use belay_proto::disk_claims::DiskClaims;
use belay_proto::disks::{DiskFacts, KnownDisk};
use belay_proto::local_state::LocalState;
use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, chown, lchown, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;

/// A domain that runs on the image `old`. The path `new` is in another folder.
struct Scene {
    agent: Agent,
    host: Host,
    old: PathBuf,
    new: PathBuf,
    hypervisor: Embedded,
}

impl Scene {
    fn new() -> Self {
        let hypervisor = Embedded::new();
        let host = Host::new(&hypervisor, "belay-a");
        let [old, new] = ["old", "new"].map(|folder| {
            fs::create_dir(hypervisor.dir().join(folder)).expect("a folder");
            hypervisor.dir().join(folder).join("web1.qcow2")
        });
        create(&old);
        let mut agent = host.agent();
        agent.start_domain("web1", &xml(&old));
        Self { agent, host, old, new, hypervisor }
    }

    fn snapshot(&self, to: &Path) {
        let disk = format!("vda,file={}", path(to));
        self.host.virsh(&["snapshot-create-as", "web1", "--disk-only", "--no-metadata", "--diskspec", &disk]);
    }

    /// Leaves the files as a libvirtd does that dies right after QEMU has taken a snapshot.
    fn snapshot_and_lose_libvirt(&mut self) {
        let files = ["/run/libvirt/qemu/web1.xml", "/etc/libvirt/qemu/web1.xml"];
        let copy = |host: &Host, from: &str, to: &str| {
            files
                .iter()
                .for_each(|file| run(host.inside("cp").args([from, to].map(|ending| format!("{file}{ending}")))));
        };
        copy(&self.host, "", ".before");
        self.snapshot(&self.new);
        self.host.kill_daemon();
        copy(&self.host, ".before", "");
    }

    fn copy(&self, to: &Path) {
        self.host.virsh(&["blockcopy", "web1", "vda", path(to), "--transient-job", "--pivot"]);
    }

    /// Reads the definition, as the daemon does after each change, until the notes say that the domain has moved.
    fn noted(&mut self, from: &Path, to: &Path) {
        wait_until("note", || {
            self.agent.call(CallKind::Definition { name: "web1".into() }).expect("a definition");
            fs::read_link(note(from)).is_ok_and(|text| path(&text).contains(path(to))) && !note(to).is_symlink()
        });
    }

    /// Starts the domain after libvirt and the agent have forgotten all about it.
    fn start(&mut self, image: &Path, local_state: LocalState) -> Result<(), String> {
        self.stop();
        let _ = self.host.virsh_command(&["undefine", "web1"]).output();
        self.agent = self.host.agent();
        let answer = self.agent.call(CallKind::Start { name: "web1".into(), xml: xml(image).into(), local_state });
        let answer = answer.map_err(|fault| fault.message)?;
        assert!(matches!(answer, Answer::Started { already: false, .. }), "{answer:?}");
        Ok(())
    }

    fn restore(&mut self, image: &Path) -> Result<(), String> {
        self.start(image, knows(image, false))
    }

    fn assert_refused(&mut self, image: &Path, successor: &Path) {
        let error = self.restore(image).expect_err("the image is outdated");
        assert!(error.contains(&format!("belay vm use-disk web1 vda {} --format qcow2", path(successor))), "{error}");
        assert!(self.agent.list().is_empty());
    }

    fn stop(&mut self) {
        self.agent.call(stop("web1", 0, true)).expect("it stops");
    }
}

fn run(command: &mut Command) {
    assert!(command.status().expect("it runs").success(), "{command:?}");
}

fn create(image: &Path) {
    run(Command::new("qemu-img").args(["create", "-q", "-f", "qcow2", path(image), "8M"]));
}

/// Stands in for a write by the guest.
fn written(image: &Path) {
    let file = fs::File::options().write(true).open(image).expect("an image");
    file.set_modified(SystemTime::now()).expect("a new time");
}

fn xml(image: &Path) -> String {
    with_disk("web1", image, "").replace("type='raw'", "type='qcow2'")
}

fn note(image: &Path) -> PathBuf {
    image.with_file_name(format!(".belay-left.{}", image.file_name().expect("a name").display()))
}

/// What a restored cluster sends with a start. The image is `chosen` after `belay vm use-disk`.
fn knows(image: &Path, chosen: bool) -> LocalState {
    let (now, facts) = (Some(format!("file {}", path(image))), DiskFacts { chosen, ..DiskFacts::default() });
    let disk = KnownDisk { target: "vda".into(), was: now.clone(), now, element: None, format: None, facts };
    LocalState { disks: vec![disk].into(), ..LocalState::default() }
}

fn failover(image: &Path) -> LocalState {
    LocalState { ran_on: Some("node1".into()), ..knows(image, false) }
}

#[test]
fn the_base_of_a_snapshot_in_another_folder_is_refused_until_it_is_chosen() {
    let mut scene = Scene::new();
    let (old, new, link) = (scene.old.clone(), scene.new.clone(), scene.hypervisor.dir().join("link"));
    scene.agent.kill();
    scene.snapshot(&new);
    scene.agent = scene.host.agent();
    scene.noted(&old, &new);
    scene.assert_refused(&old, &new);
    symlink(&old, &link).expect("a link");
    scene.assert_refused(&link, &new);
    for added_again_or_edited in
        [LocalState::default(), failover(&new), LocalState { ran_here: true, ..knows(&new, false) }]
    {
        let error = scene.start(&old, added_again_or_edited).expect_err("the image is outdated");
        assert!(error.ends_with(&format!("touch {}", path(&old))), "{error}");
    }
    scene.host.virsh(&["pool-create-as", "old", "dir", "--target", path(old.parent().expect("a folder"))]);
    assert!(!scene.host.virsh(&["vol-list", "old"]).contains(".belay-left"));

    assert_eq!(scene.start(&new, knows(&new, true)), Ok(()));
    assert_eq!(scene.start(&old, knows(&old, true)), Ok(()));
    wait_until("removal of the note", || !note(&old).is_symlink());
}

#[test]
fn the_source_of_a_block_copy_is_refused_until_the_guest_has_written_to_it_again() {
    let mut scene = Scene::new();
    let (old, new, newest) = (scene.old.clone(), scene.new.clone(), scene.new.with_extension("third"));
    for (from, to) in [(&old, &new), (&new, &newest)] {
        scene.copy(to);
        scene.noted(from, to);
    }
    for deleted in [&new, &newest] {
        scene.assert_refused(&old, &newest);
        fs::remove_file(deleted).expect("an image");
    }
    assert!(scene.restore(&old).is_err_and(|error| error.contains("missing on this host")));
    for recovery in [failover(&old), LocalState { ran_here: true, ..knows(&old, false) }] {
        assert!(scene.start(&old, recovery).is_err_and(|error| error.contains("belay vm use-disk")));
    }
    // The guest has run on the old image again, and its host could not remove the note.
    written(&old);
    assert_eq!(scene.start(&old, failover(&old)), Ok(()));
}

#[test]
fn a_commit_that_no_agent_has_seen_holds_a_failover_but_a_snapshot_does_not() {
    let mut scene = Scene::new();
    let (base, overlay) = (scene.old.clone(), scene.new.clone());
    let start = |scene: &mut Scene| {
        // The first answer has the claims, which the cluster grants.
        scene.stop();
        let local_state = LocalState { claims: Some(DiskClaims::default()), ..failover(&overlay) };
        let call = CallKind::Start { name: "web1".into(), xml: xml(&overlay).into(), local_state };
        let Ok(Answer::NeedsDisks(claims)) = scene.agent.call(call) else { panic!("no claims") };
        scene.start(&overlay, LocalState { claims: Some(claims), ..failover(&overlay) })
    };
    // On a local file system, an image gets a claim only after this has marked its directory.
    scene.agent.call(CallKind::Definition { name: "web1".into() }).expect("a definition");
    scene.snapshot(&overlay);
    // QEMU flushes the base after the overlay was created, so with an idle guest the base is the newer one.
    written(&base);
    scene.noted(&base, &overlay);
    assert_eq!(start(&mut scene), Ok(()));

    scene.agent.kill();
    scene.host.virsh(&["blockcommit", "web1", "vda", "--active", "--pivot"]);
    scene.host.virsh(&["destroy", "web1"]);
    written(&base);
    scene.agent = scene.host.agent();
    let error = start(&mut scene).expect_err("the overlay may be outdated");
    assert!(error.contains(&format!("belay vm use-disk web1 vda {}", path(&base))), "{error}");
    // As after a commit that was cancelled.
    written(&overlay);
    assert_eq!(start(&mut scene), Ok(()));
}

#[test]
fn a_snapshot_that_libvirt_has_forgotten_holds_a_start_also_if_qemu_ends_before_libvirt_is_back() {
    let mut scene = Scene::new();
    let (old, new) = (scene.old.clone(), scene.new.clone());
    scene.snapshot_and_lose_libvirt();
    wait_until("note", || !scene.agent.list().is_empty() && note(&old).is_symlink());
    kill(scene.agent.list()[0].pid.expect("a process"), "KILL");
    scene.host.start_daemon();
    scene.agent = scene.host.agent();
    let local_state = LocalState { ran_here: true, ..knows(&old, false) };
    let answer = scene.agent.call(CallKind::Start { name: "web1".into(), xml: xml(&old).into(), local_state });
    assert!(answer.is_err_and(|fault| fault.message.contains(&format!("use-disk web1 vda {}", path(&new)))));
}

#[test]
fn a_block_job_that_never_pivoted_holds_a_restart_only_if_libvirt_was_lost_meanwhile() {
    let mut scene = Scene::new();
    let (old, new) = (scene.old.clone(), scene.new.clone());
    for is_lost in [false, true] {
        let _ = fs::remove_file(&new);
        scene.host.virsh(&["blockcopy", "web1", "vda", path(&new), "--transient-job", "--wait"]);
        let Ok(Answer::Definition(mut domain)) = scene.agent.call(CallKind::Definition { name: "web1".into() }) else {
            panic!("no definition")
        };
        assert!(!scene.host.virsh(&["dominfo", "web1"]).contains("monitor"), "the domain is tainted");
        scene.stop();
        if is_lost {
            scene.host.kill_daemon();
            scene.host.start_daemon();
            scene.agent.expect("connection", |event| matches!(event, AgentEvent::Connected).then_some(()));
        }
        let disk =
            KnownDisk { facts: domain.disks.remove("vda").expect("a disk"), ..knows(&old, false).disks[0].clone() };
        let local_state = LocalState { ran_here: true, disks: vec![disk].into(), ..LocalState::default() };
        let answer = scene.agent.call(CallKind::Start { name: "web1".into(), xml: xml(&old).into(), local_state });
        assert_eq!(answer.as_ref().is_err_and(|fault| fault.message.contains("a block job")), is_lost, "{answer:?}");
    }
}

#[test]
fn nothing_is_defined_during_a_snapshot() {
    let mut scene = Scene::new();
    let qemu = scene.agent.list()[0].pid.expect("a process");
    kill(qemu, "STOP");
    let mut snapshot = scene.host.virsh_command(&["snapshot-create-as", "web1", "--disk-only"]).spawn().expect("virsh");
    let status = || scene.host.inside("grep").args(["-q", "async=.snapshot", "/run/libvirt/qemu/web1.xml"]).status();
    wait_until("snapshot job", || status().is_ok_and(|status| status.success()));
    let define = CallKind::Define { name: "web1".into(), xml: xml(&scene.old).into(), replaces: None };
    let answer = scene.agent.call(define);
    kill(qemu, "CONT");
    assert!(snapshot.wait().expect("virsh ends").success());
    assert!(answer.as_ref().is_err_and(|fault| fault.message.contains("busy with a snapshot")), "{answer:?}");
}

#[test]
fn an_undecided_change_holds_a_start_unless_it_is_a_snapshot_on_the_last_host() {
    let mut scene = Scene::new();
    let (old, new) = (scene.old.clone(), scene.new.clone());
    scene.stop();
    let local_state = LocalState { ran_here: true, undecided: vec![xml(&new).into()], ..knows(&old, false) };
    let start = CallKind::Start { name: "web1".into(), xml: xml(&old).into(), local_state };
    assert!(scene.agent.call(start.clone()).is_err_and(|fault| fault.message.contains("belay vm adopt web1")));
    scene.snapshot(&new);
    scene.agent.call(start).expect("it starts");
    assert!(scene.host.virsh(&["domblklist", "web1"]).contains(path(&new)));
}

#[test]
fn an_image_is_current_again_after_a_commit_or_a_copy_back() {
    let mut scene = Scene::new();
    let (old, new, overlay) = (scene.old.clone(), scene.new.clone(), scene.new.with_extension("overlay"));
    scene.snapshot(&overlay);
    scene.noted(&old, &overlay);
    scene.host.virsh(&["blockcommit", "web1", "vda", "--active", "--pivot"]);
    scene.noted(&overlay, &old);
    scene.assert_refused(&overlay, &old);
    assert_eq!(scene.restore(&old), Ok(()));
    fs::remove_file(&overlay).expect("an image");

    scene.copy(&new);
    scene.noted(&old, &new);
    fs::remove_file(&old).expect("an image");
    scene.copy(&old);
    scene.noted(&new, &old);
    wait_until("removal of the deleted overlay's note", || !note(&overlay).is_symlink());
    assert_eq!(scene.restore(&old), Ok(()));
}

#[test]
fn a_note_holds_neither_for_a_new_file_nor_for_a_copy_without_its_overlay() {
    let mut scene = Scene::new();
    let (old, new, saved) = (scene.old.clone(), scene.new.clone(), scene.hypervisor.dir().join("saved"));
    scene.snapshot(&new);
    scene.noted(&old, &new);
    run(Command::new("cp").arg("-a").args([old.parent().expect("a folder"), &saved]));
    scene.assert_refused(&saved.join("web1.qcow2"), &new);
    create(&old);
    assert_eq!(scene.restore(&old), Ok(()));
    fs::remove_file(&new).expect("an image");
    assert_eq!(scene.restore(&saved.join("web1.qcow2")), Ok(()));
}

#[test]
fn a_damaged_circular_or_foreign_note_is_ignored() {
    let mut scene = Scene::new();
    let (old, new) = (scene.old.clone(), scene.new.clone());
    scene.copy(&new);
    scene.noted(&old, &new);
    scene.assert_refused(&old, &new);
    let text = path(&fs::read_link(note(&old)).expect("a note")).to_owned();
    let (own, other) = (uuid("web1"), uuid("web2"));
    for (good, bad) in [("}", ""), (path(&new), path(&old)), (path(&new), r"/\u001b[2J"), (&own, &other)] {
        scene.stop();
        let _ = fs::remove_file(note(&old));
        symlink(text.replace(good, bad), note(&old)).expect("a link");
        assert_eq!(scene.restore(&old), Ok(()), "{bad}");
    }
}

#[test]
fn in_a_sticky_folder_the_note_of_another_user_is_ignored() {
    let mut scene = Scene::new();
    let (old, new) = (scene.old.clone(), scene.new.clone());
    fs::set_permissions(old.parent().expect("a folder"), Permissions::from_mode(0o1777)).expect("a sticky folder");
    scene.copy(&new);
    scene.noted(&old, &new);
    scene.assert_refused(&old, &new);
    lchown(note(&old), Some(4711), None).expect("another owner");
    assert_eq!(scene.restore(&old), Ok(()));
}

#[test]
fn a_note_is_written_as_the_owner_of_the_folder_once_the_storage_is_writable() {
    let mut scene = Scene::new();
    let (old, new, log) = (scene.old.clone(), scene.new.clone(), scene.hypervisor.dir().join("agent.log"));
    let folder = old.parent().expect("a folder");
    chown(folder, Some(4711), Some(4711)).expect("another owner");
    // Without this capability, root cannot write to the folder of another user, as with root_squash.
    let mut command = scene.host.inside("setpriv");
    command.args([
        "--bounding-set=-dac_override",
        "--inh-caps=-dac_override",
        env!("CARGO_BIN_EXE_belay-agent-libvirt"),
    ]);
    command.args(["--uri", &scene.host.uri()]).stderr(fs::File::create(&log).expect("a file"));
    scene.agent = Agent::spawn(command);
    let read = || CallKind::Definition { name: "web1".into() };
    wait_until("definition", || scene.agent.call(read()).is_ok());
    scene.copy(&new);
    run(scene.host.inside("mount").args(["-o", "bind,ro", path(folder), path(folder)]));
    scene.agent.call(read()).expect("a definition");
    wait_until("warning", || fs::read_to_string(&log).expect("a log").contains("cannot note beside"));
    run(scene.host.inside("umount").args(["--lazy", path(folder)]));
    scene.noted(&old, &new);
    assert_eq!(std::os::unix::fs::MetadataExt::uid(&note(&old).symlink_metadata().expect("a note")), 4711);
    scene.assert_refused(&old, &new);
}
