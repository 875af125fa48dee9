//! Against a real libvirtd that is killed, stopped and restarted, and between two of them. Each has a mount namespace
//! of its own, so that it shares nothing with the machine's libvirtd or with another test's.

use crate::agent::{Agent, PATIENCE, gone, stop, wait_until};
use crate::embedded::{Embedded, kill};
use crate::guest::Guest;
use belay_proto::agent::{AgentEvent, Answer, CallKind, DomainState, FaultKind, Witness};
use belay_proto::entry::GoneReason;
use belay_proto::local_state::LocalState;
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, RwLock};
use std::thread;
use std::time::{Duration, Instant};

/// The libvirtd of a host. Its namespaces exist as long as this value; the daemon can be restarted.
pub(crate) struct Host {
    dir: PathBuf,
    holder: Child,
    daemon: Option<Child>,
}

/// Whether no thread of a process is running or waiting for a CPU.
fn is_idle(pid: u32) -> bool {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).expect("it runs").flatten();
    threads.filter_map(|thread| fs::read_to_string(thread.path().join("stat")).ok()).all(|stat| !stat.contains(") R "))
}

impl Host {
    pub(crate) fn new(hypervisor: &Embedded, name: &str) -> Self {
        let dir = hypervisor.dir().join(name);
        fs::create_dir_all(dir.join("etc")).expect("a directory");
        // All hosts share this machine's ports, also those of tests in other processes.
        static HOSTS: AtomicU32 = AtomicU32::new(0);
        let first = 49152 + (std::process::id() * 4 + HOSTS.fetch_add(1, Ordering::Relaxed)) % 1024 * 16;
        let qemu = fs::read_to_string(hypervisor.dir().join("root/etc/qemu.conf")).expect("qemu.conf can be read");
        let ports = format!("migration_port_min = {first}\nmigration_port_max = {}\n", first + 15);
        fs::write(dir.join("etc/qemu.conf"), qemu + &ports).expect("qemu.conf can be written");
        fs::write(dir.join("hosts"), "127.0.0.1 localhost\n127.0.0.2 belay-a\n127.0.0.3 belay-b\n")
            .expect("a hosts file");
        let number = name.bytes().last().unwrap_or_default();
        let configuration = format!(
            "unix_sock_dir = \"{}\"\nauth_unix_rw = \"none\"\nauth_unix_ro = \"none\"\nlog_outputs = \"4:stderr\"\n\
             host_uuid = \"be1a0000-0000-4000-8000-0000000000{number:02x}\"\n",
            dir.display()
        );
        fs::write(dir.join("libvirtd.conf"), configuration).expect("libvirtd.conf can be written");
        let script = "set -e
            mount --make-rprivate /
            mount -t tmpfs tmpfs /run && mkdir -p /run/lock
            for d in /var/lib/libvirt /var/cache/libvirt /var/log/libvirt; do mkdir -p $d; mount -t tmpfs tmpfs $d; done
            mount --bind $1/etc /etc/libvirt
            mount --bind $1/hosts /etc/hosts
            hostname $2
            echo ready
            exec cat";
        let mut holder = Command::new("unshare")
            .args(["--mount", "--uts", "sh", "-c", script, "sh"])
            .arg(&dir)
            .arg(name)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("unshare runs");
        let mut ready = String::new();
        BufReader::new(holder.stdout.as_mut().expect("a pipe")).read_line(&mut ready).expect("a line");
        assert_eq!(ready, "ready\n", "this test needs root");
        let mut host = Self { dir, holder, daemon: None };
        host.start_daemon();
        host
    }

    fn socket(&self) -> PathBuf {
        self.dir.join("libvirt-sock")
    }

    pub(crate) fn uri(&self) -> String {
        format!("qemu+unix:///system?socket={}", self.socket().display())
    }

    pub(crate) fn inside(&self, program: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["-t", &self.holder.id().to_string(), "--mount", "--uts", program]);
        command
    }

    pub(crate) fn start_daemon(&mut self) {
        let _ = fs::remove_file(self.socket());
        let mut command = self.inside("setpriv");
        command.args(["--pdeathsig", "KILL", "libvirtd", "-f"]).arg(self.dir.join("libvirtd.conf"));
        self.daemon = Some(command.stdin(Stdio::null()).stderr(Stdio::null()).spawn().expect("libvirtd starts"));
        let until = Instant::now() + PATIENCE;
        while UnixStream::connect(self.socket()).is_err() {
            assert!(Instant::now() < until, "libvirtd does not listen");
            thread::sleep(Duration::from_millis(20));
        }
    }

    fn signal(&self, signal: &str) {
        kill(self.daemon.as_ref().expect("it runs").id(), signal);
    }

    /// Lets the agent and libvirtd run in turns until `has_arrived` holds, and then calls `interfere` before the agent
    /// gets a further answer. `begin` sends the agent's call.
    pub(crate) fn interrupt<T>(
        &self,
        agent: &mut Agent,
        begin: impl FnOnce(&mut Agent) -> T,
        has_arrived: impl Fn() -> bool,
        interfere: impl FnOnce(),
    ) -> T {
        let pid = agent.process.id();
        kill(pid, "STOP");
        let begun = begin(agent);
        wait_until("progress of the call", || {
            self.signal("STOP");
            kill(pid, "CONT");
            thread::sleep(Duration::from_millis(20));
            wait_until("end of the agent's turn", || is_idle(pid));
            kill(pid, "STOP");
            self.signal("CONT");
            has_arrived()
        });
        interfere();
        kill(pid, "CONT");
        begun
    }

    pub(crate) fn kill_daemon(&mut self) {
        if let Some(mut daemon) = self.daemon.take() {
            let _ = daemon.kill();
            let _ = daemon.wait();
        }
    }

    /// Another address of this libvirtd. It passes no bytes while the test holds the lock for writing.
    fn relay(&self) -> (String, Arc<RwLock<()>>) {
        let (path, socket, gate) = (self.dir.join("relay"), self.socket(), Arc::new(RwLock::new(())));
        let (listener, shared) = (UnixListener::bind(&path).expect("a socket"), Arc::clone(&gate));
        let pass = move |from: &UnixStream, to: &UnixStream| {
            let [mut from, mut to] = [from, to].map(|end| end.try_clone().expect("a descriptor"));
            let gate = Arc::clone(&shared);
            thread::spawn(move || {
                let mut bytes = [0; 4096];
                while let Ok(count @ 1..) = from.read(&mut bytes) {
                    let _open = gate.read();
                    let _ = to.write_all(&bytes[..count]);
                }
            });
        };
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let daemon = UnixStream::connect(&socket).expect("libvirtd listens");
                pass(&client, &daemon);
                pass(&daemon, &client);
            }
        });
        (format!("qemu+unix:///system?socket={}", path.display()), gate)
    }

    pub(crate) fn agent(&self) -> Agent {
        self.agent_at(&self.uri())
    }

    fn agent_at(&self, uri: &str) -> Agent {
        let mut command = self.inside(env!("CARGO_BIN_EXE_belay-agent-libvirt"));
        command.args(["--uri", uri]);
        let mut agent = Agent::spawn(command);
        agent.expect("connection", |event| matches!(event, AgentEvent::Connected).then_some(()));
        agent
    }

    pub(crate) fn virsh_command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new("virsh");
        command.args(["-c", &self.uri()]).args(arguments);
        command
    }

    pub(crate) fn virsh(&self, arguments: &[&str]) -> String {
        let output = self.virsh_command(arguments).output().expect("virsh runs");
        assert!(output.status.success(), "virsh {arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).into_owned()
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        self.kill_daemon();
        let _ = self.holder.kill();
        let _ = self.holder.wait();
    }
}

fn disconnected(event: &AgentEvent) -> Option<String> {
    if let AgentEvent::Disconnected { reason } = event { Some(reason.clone()) } else { None }
}

fn connected(event: &AgentEvent) -> Option<()> {
    matches!(event, AgentEvent::Connected).then_some(())
}

fn start(hypervisor: &Embedded, name: &str) -> CallKind {
    CallKind::Start {
        name: name.into(),
        xml: hypervisor.definition(name, Guest::Idle).into(),
        local_state: LocalState::default(),
    }
}

#[test]
fn guests_survive_the_end_of_libvirtd_and_the_agent_connects_again() {
    let hypervisor = Embedded::new();
    let mut host = Host::new(&hypervisor, "belay-a");
    let mut agent = host.agent();
    let [first, second] =
        ["web1", "web2"].map(|name| agent.start_domain(name, &hypervisor.definition(name, Guest::Idle)));

    host.kill_daemon();
    agent.expect("disconnection", disconnected);
    let listed = agent.list();
    assert_eq!(listed.len(), 2);
    assert!(listed.iter().all(|domain| domain.state == DomainState::Alive), "unknown is not stopped: {listed:?}");
    assert_eq!(agent.call(start(&hypervisor, "web3")).expect_err("no libvirtd").kind, FaultKind::Unreachable);
    kill(first, "KILL");
    // The kernel reports it without libvirtd.
    agent.expect_death("web1", first);

    host.start_daemon();
    agent.expect("connection", connected);
    let listed = agent.complete_list();
    assert_eq!((listed.len(), listed[0].pid, listed[0].state), (1, Some(second), DomainState::Running));
    agent.start_domain("web1", &hypervisor.definition("web1", Guest::Idle));
    assert_eq!(agent.events().iter().filter_map(gone).count(), 1, "one event for each end");
    for name in ["web1", "web2"] {
        agent.destroy(name, 0);
    }
}

#[test]
fn a_guest_that_powers_itself_off_has_not_died_if_libvirts_event_comes_after_the_end_of_its_process() {
    let hypervisor = Embedded::new();
    let host = Host::new(&hypervisor, "belay-a");
    let (uri, gate) = host.relay();
    let mut agent = host.agent_at(&uri);
    let pid = agent.start_domain("web1", &hypervisor.definition("web1", Guest::PowersOff));

    let closed = gate.write();
    let until = Instant::now() + PATIENCE;
    while fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|arguments| !arguments.is_empty()) {
        assert!(Instant::now() < until, "the guest does not power itself off");
        thread::sleep(Duration::from_millis(20));
    }
    // The agent has time for a wrong report.
    thread::sleep(Duration::from_millis(300));
    drop(closed);

    let end = agent.expect("end", gone);
    assert!(matches!(end, AgentEvent::Gone { why: GoneReason::GuestShutdown, .. }), "{end:?}");
}

#[test]
fn while_libvirtd_hangs_calls_end_at_their_deadline_and_no_guest_looks_stopped() {
    let hypervisor = Embedded::new();
    let host = Host::new(&hypervisor, "belay-a");
    let mut agent = host.agent();
    let pid = agent.start_domain("web1", &hypervisor.definition("web1", Guest::Idle));

    host.signal("STOP");
    let call = agent.send(start(&hypervisor, "web2"), Duration::from_secs(3));
    let listed = agent.list();
    assert_eq!((listed.len(), listed[0].pid, listed[0].state), (1, Some(pid), DomainState::Alive));
    agent.expect("silence", disconnected);
    assert_eq!(agent.answer(call).expect_err("it hangs").kind, FaultKind::Deadline);

    host.signal("CONT");
    agent.expect("answer", connected);
    let named = |domain: &belay_proto::agent::Domain| domain.name == "web1" && domain.state == DomainState::Running;
    assert!(agent.complete_list().iter().any(named));
    // The outcome of the first start is unknown. A second start makes sure that the domain runs.
    assert!(matches!(agent.call(start(&hypervisor, "web2")), Ok(Answer::Started { pid: Some(_), .. })));
}

#[test]
fn a_domain_and_its_tpm_are_killed_while_libvirtd_hangs_or_is_gone() {
    let hypervisor = Embedded::new();
    let mut host = Host::new(&hypervisor, "belay-a");
    let mut agent = host.agent();
    let tpm = "<tpm model='tpm-tis'><backend type='emulator' version='2.0'/></tpm></devices>";
    let pids = ["web1", "web2"]
        .map(|name| agent.start_domain(name, &hypervisor.definition(name, Guest::Idle).replace("</devices>", tpm)));
    let read = host.inside("sh").args(["-c", "cat /run/libvirt/qemu/swtpm/*-web1-swtpm.pid"]).output();
    let swtpm: u32 = String::from_utf8_lossy(&read.expect("sh runs").stdout).trim().parse().expect("a process id");
    let runs = |pid: u32| fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|arguments| !arguments.is_empty());

    // Only SIGKILL ends a stopped process, so neither gets a chance to write.
    kill(pids[0], "STOP");
    kill(swtpm, "STOP");
    host.signal("STOP");
    let call = agent.send(stop("web1", 0, false), Duration::from_secs(30));
    let answer = agent.answer(call);
    assert!(matches!(answer, Ok(Answer::Stopped { destroyed: true } | Answer::NothingToStop)), "{answer:?}");
    assert_eq!(pids.map(runs), [false, true]);
    crate::agent::wait_until("the end of swtpm", || !runs(swtpm));

    host.kill_daemon();
    agent.expect("disconnection", disconnected);
    assert!(agent.call(stop("web2", 0, false)).is_ok() && !runs(pids[1]));
    assert_eq!(agent.call(stop("web2", 0, false)), Ok(Answer::NothingToStop));

    host.start_daemon();
    agent.expect("connection", connected);
    assert!(agent.complete_list().is_empty());
    let state = format!("/var/lib/libvirt/swtpm/{}/tpm2/tpm2-00.permall", crate::guest::uuid("web1"));
    assert!(host.inside("test").args(["-s", &state]).status().expect("it runs").success(), "the TPM is gone");
}

#[test]
fn a_libvirtd_that_is_slow_for_each_list_counts_as_answering_from_the_second_on() {
    let hypervisor = Embedded::new();
    let host = Host::new(&hypervisor, "belay-a");
    let (uri, gate) = host.relay();
    let mut agent = host.agent_at(&uri);
    agent.start_domain("web1", &hypervisor.definition("web1", Guest::Idle));
    agent.complete_list();
    let slow_list = |agent: &mut Agent, seconds| {
        let closed = gate.write();
        let call = agent.send(CallKind::List, PATIENCE);
        thread::sleep(Duration::from_secs(seconds));
        drop(closed);
        let Ok(Answer::Domains(listed)) = agent.answer(call) else { panic!("no list") };
        listed[0].state
    };
    // A slow machine makes the agent patient from the start.
    if slow_list(&mut agent, 6) == DomainState::Alive {
        agent.expect("silence", disconnected);
        agent.expect("the late answer", connected);
    }
    assert_eq!(slow_list(&mut agent, 3), DomainState::Running);
}

/// libvirtd serves five requests of a connection at a time.
#[test]
fn six_calls_that_hang_in_libvirtd_block_no_other_call() {
    let hypervisor = Embedded::new();
    let host = Host::new(&hypervisor, "belay-a");
    let mut agent = host.agent();
    let names = ["web1", "web2", "web3", "web4", "web5", "web6"];
    let pids = names.map(|name| agent.start_domain(name, &hypervisor.definition(name, Guest::Idle)));
    for (name, pid) in names.into_iter().zip(pids) {
        kill(pid, "STOP");
        agent.send(stop(name, 600_000, false), Duration::from_secs(600));
        let until = Instant::now() + PATIENCE;
        while !host.virsh(&["domcontrol", name]).contains("occupied") {
            assert!(Instant::now() < until, "libvirtd does not read the request to shut {name} down");
            thread::sleep(Duration::from_millis(100));
        }
    }
    agent.start_domain("web7", &hypervisor.definition("web7", Guest::Idle));
    let until = Instant::now() + PATIENCE;
    while !agent.list().iter().any(|domain| domain.name == "web7" && domain.state == DomainState::Running) {
        assert!(Instant::now() < until, "libvirtd answers no list");
    }
    for pid in pids {
        kill(pid, "KILL");
    }
}

#[test]
fn the_agent_reports_what_an_administrator_does_with_virsh() {
    let hypervisor = Embedded::new();
    let mut host = Host::new(&hypervisor, "belay-a");
    let mut agent = host.agent();
    let pid = agent.start_domain("web1", &hypervisor.definition("web1", Guest::Idle));
    host.virsh(&["suspend", "web1"]);
    let why = agent.expect("pause", |event| match event {
        AgentEvent::Paused { name, why } if name == "web1" => Some(why.clone()),
        _ => None,
    });
    assert_eq!((why.as_str(), agent.complete_list()[0].state), ("user", DomainState::Paused));
    host.virsh(&["resume", "web1"]);
    agent.expect("resumption", |event| matches!(event, AgentEvent::Resumed { name } if name == "web1").then_some(()));
    host.virsh(&["destroy", "web1"]);
    agent.expect_death("web1", pid);

    let definition = hypervisor.dir().join("web2.xml");
    fs::write(&definition, hypervisor.definition("web2", Guest::Idle)).expect("a file");
    host.virsh(&["create", path(&definition)]);
    let started = agent.expect("start", |event| match event {
        AgentEvent::Started { name, pid } if name == "web2" => Some(*pid),
        _ => None,
    });
    assert_eq!(agent.list()[0].pid, started, "the agent also watches guests that it did not start");
    // Otherwise libvirt may report the end before the kernel does.
    host.kill_daemon();
    kill(started.expect("it has a process"), "KILL");
    assert!(matches!(agent.expect("end", gone), AgentEvent::Gone { witness: Witness::Pidfd, .. }));
}

pub(crate) fn path(path: &Path) -> &str {
    path.to_str().expect("plain letters")
}

#[test]
fn a_migrated_guest_is_not_reported_dead_and_a_failed_migration_leaves_it_running() {
    let hypervisor = Embedded::new();
    let (here, there) = (Host::new(&hypervisor, "belay-a"), Host::new(&hypervisor, "belay-b"));
    let (mut source, mut target) = (here.agent(), there.agent());
    let xml = hypervisor.definition("web1", Guest::Idle);
    for (live, tunnelled) in [(true, false), (false, true)] {
        let pid = source.start_domain("web1", &xml);
        let move_to = |to: String| CallKind::Migrate {
            name: "web1".into(),
            to,
            live,
            tunnelled,
            tls_name: None,
            snapshots: None,
            route: None,
        };
        let nowhere = format!("qemu+unix:///system?socket={}/nowhere", hypervisor.dir().display());
        assert_eq!(source.call(move_to(nowhere)).expect_err("there is no libvirtd").kind, FaultKind::Failed);
        assert_eq!(source.list()[0].pid, Some(pid), "it stays where it runs");

        assert_eq!(source.call(move_to(there.uri())), Ok(Answer::Migrated));
        let end = source.expect("end", gone);
        assert!(matches!(end, AgentEvent::Gone { why: GoneReason::Migrated, .. }), "{end:?}");
        assert!(source.list().is_empty());
        target.expect("arrival", |event| {
            matches!(event, AgentEvent::Started { name, .. } if name == "web1").then_some(())
        });
        target.expect("end of the migration", |event| {
            matches!(event, AgentEvent::Received { name, runs: true } if name == "web1").then_some(())
        });
        assert_eq!(target.complete_list()[0].state, DomainState::Running);
        target.destroy("web1", 0);
        target.expect("end", gone);
    }
    source.start_domain("web1", &xml);
    let cancel = CallKind::CancelMigration { name: "web1".into() };
    assert_eq!(source.call(cancel), Ok(Answer::Cancelled), "there is no migration");
    // Migrated by an administrator.
    here.virsh(&["migrate", "--live", "--p2p", "web1", &there.uri()]);
    let end = source.expect("end", gone);
    assert!(matches!(end, AgentEvent::Gone { why: GoneReason::Migrated, .. }), "{end:?}");
}
