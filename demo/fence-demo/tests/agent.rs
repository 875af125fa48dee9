//! The agent as the cluster runs it, against real process trees.

// All of this is test code.
#![allow(clippy::unwrap_used, clippy::panic)]

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::fs;
use std::io::Write;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tempfile::TempDir;

const AGENT: &str = env!("CARGO_BIN_EXE_fence_belay_demo");

/// The script of a host's supervisor.
const BODY: &str = "BELAY_TEST_BODY";

/// A directory of demo hosts. Dropping it kills their processes.
struct Demo {
    dir: TempDir,
    children: Vec<Child>,
}

impl Demo {
    fn new() -> Self {
        Self { dir: TempDir::new().unwrap(), children: Vec::new() }
    }

    fn host(&self, name: &str) -> PathBuf {
        let dir = self.dir.path().join(name);
        fs::create_dir_all(&dir).unwrap();
        dir
    }

    /// Starts a shell script in a session of its own.
    fn start(&mut self, body: &str, host: &Path, marked: bool) -> u32 {
        let mut command = Command::new("setsid");
        command.args(["--wait", "bash", "-c", body]).current_dir(host).env_remove("BELAY_DEMO_HOST");
        if marked {
            command.env("BELAY_DEMO_HOST", host);
        }
        self.spawn(&mut command)
    }

    /// Switches a host on, whose supervisor runs this shell script. Waits for the end of the script.
    fn power_up(&mut self, name: &str, body: &str) -> PathBuf {
        let host = self.host(name);
        fs::write(host.join("power"), "on\n").unwrap();
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.args(["--ignored", "--exact", "the_supervisor_of_a_host"]).current_dir(&host);
        self.spawn(command.env(BODY, body).env("BELAY_DEMO_HOST", &host));
        wait_for(|| host.join("ready").exists());
        host
    }

    fn spawn(&mut self, command: &mut Command) -> u32 {
        let quiet = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        self.children.push(quiet.process_group(0).spawn().unwrap());
        self.children.last().unwrap().id()
    }

    /// Calls the agent as the cluster does.
    fn agent(&self, action: &str, host: &str) -> Output {
        self.agent_with(&format!("action={action}\nport={host}\npower_timeout=120\n"))
    }

    fn agent_with(&self, lines: &str) -> Output {
        let text =
            format!("{lines}nodename=ignored\nagent=fence_belay_demo\nstate_dir={}\n", self.dir.path().display());
        call(&mut Command::new(AGENT), &text)
    }
}

impl Drop for Demo {
    fn drop(&mut self) {
        for pid in processes_of(self.dir.path()) {
            let _ = kill(Pid::from_raw(pid.cast_signed()), Signal::SIGKILL);
        }
        for child in &mut self.children {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

fn call(command: &mut Command, input: &str) -> Output {
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    child.wait_with_output().unwrap()
}

fn wait_for(condition: impl Fn() -> bool) {
    let begun = Instant::now();
    while !condition() {
        assert!(begun.elapsed() < Duration::from_secs(120), "it never happened");
        std::thread::sleep(Duration::from_millis(5));
    }
}

fn alive(pid: u32) -> bool {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    stat.rsplit_once(')').is_some_and(|(_, rest)| !rest.starts_with(" Z"))
}

fn pid_in(file: &Path) -> u32 {
    wait_for(|| fs::read_to_string(file).is_ok_and(|text| text.ends_with('\n')));
    fs::read_to_string(file).unwrap().trim().parse().unwrap()
}

/// Waits until the shell that wrote the file `emulator` has the name of QEMU.
fn emulator_of(host: &Path) -> u32 {
    let pid = pid_in(&host.join("emulator"));
    wait_for(|| fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|line| line.starts_with(b"qemu-system")));
    pid
}

/// All processes with this directory in their environment or arguments, found without the agent's code.
fn processes_of(dir: &Path) -> Vec<u32> {
    let names = |pid: u32, file: &str| {
        let bytes = fs::read(format!("/proc/{pid}/{file}")).unwrap_or_default();
        String::from_utf8_lossy(&bytes).contains(dir.to_str().unwrap())
    };
    let pids = fs::read_dir("/proc").unwrap().flatten().filter_map(|e| e.file_name().to_str()?.parse().ok());
    pids.filter(|pid| *pid != std::process::id() && alive(*pid) && (names(*pid, "environ") || names(*pid, "cmdline")))
        .collect()
}

fn power(host: &Path) -> String {
    fs::read_to_string(host.join("power")).unwrap()
}

#[track_caller]
fn says(output: &Output, status: i32, words: &str) {
    let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert_eq!(output.status.code(), Some(status), "{out}{err}");
    assert!(out.contains(words) || err.contains(words), "{out}{err}");
}

/// No test: `power_up` starts this as a supervisor.
#[test]
#[ignore = "started by the other tests"]
fn the_supervisor_of_a_host() {
    let Ok(body) = std::env::var(BODY) else { return };
    nix::sys::prctl::set_child_subreaper(true).unwrap();
    fs::write("pid", format!("{}\n", std::process::id())).unwrap();
    let mut shell = Command::new("bash").args(["-c", &body]).env_remove(BODY).spawn().unwrap();
    shell.wait().unwrap();
    fs::write("ready", "").unwrap();
    std::thread::sleep(Duration::from_secs(1000));
}

#[test]
#[ignore = "needs xmllint"]
fn its_metadata_is_what_every_fence_agent_prints() {
    let text = String::from_utf8(call(&mut Command::new(AGENT), "action=metadata\n").stdout).unwrap();
    // The tool for the metadata of all fence agents can read this.
    let lint = call(Command::new("xmllint").args(["--noout", "-"]), &text);
    assert!(lint.status.success(), "{}", String::from_utf8_lossy(&lint.stderr));
    assert!(text.contains(r#"default="reboot""#) && text.contains(r#"<action name="status"/>"#), "{text}");
}

#[test]
fn off_kills_all_processes_of_a_host_even_if_they_try_to_escape() {
    let mut demo = Demo::new();
    let dir = demo.host("node1").display().to_string();
    let host = demo.power_up(
        "node1",
        &format!(
            "sleep 1001 & \
             (trap '' TERM HUP; sleep 1002; sleep 1003) & \
             setsid sleep 1004 & \
             (setsid env -u BELAY_DEMO_HOST sleep 1005 & echo $! > unmarked) ; \
             (env -i setsid bash -c 'exec -a qemu-system-x86_64 tail -f /dev/null {dir}/libvirt/web1.sock' & ) ; \
             sleep 1007 & kill -STOP $! ; \
             (while :; do sleep 0.001 & done) & :"
        ),
    );
    wait_for(|| processes_of(&host).len() > 6);
    let unmarked = pid_in(&host.join("unmarked"));
    assert!(alive(unmarked));
    says(&demo.agent("status", "node1"), 0, "Status: ON");
    says(&demo.agent("off", "node1"), 0, "Success: Powered OFF");
    assert_eq!(processes_of(&host), [0u32; 0]);
    assert_eq!(power(&host), "off\n");
    says(&demo.agent("status", "node1"), 2, "Status: OFF");
    says(&demo.agent("off", "node1"), 0, "Success: Powered OFF");
}

#[test]
fn a_child_without_any_mark_dies_with_its_supervisor() {
    let mut demo = Demo::new();
    let host = demo.power_up("node1", "env -i sleep 1000 & echo $! > child");
    let child = pid_in(&host.join("child"));
    says(&demo.agent("off", "node1"), 0, "Powered OFF");
    assert!(!alive(child));
}

#[test]
fn processes_without_a_supervisor_are_found_by_environment_or_arguments() {
    let mut demo = Demo::new();
    let host = demo.host("node1");
    fs::write(host.join("power"), "on\n").unwrap();
    let marked = demo.start("exec sleep 1000", &host, true);
    let path = host.display();
    demo.start(
        &format!(
            "exec env -i bash -c 'echo $$ > emulator; exec -a qemu-system-x86_64 tail -f /dev/null {path}/a.sock'"
        ),
        &host,
        false,
    );
    let emulator = emulator_of(&host);
    says(&demo.agent("off", "node1"), 0, "Powered OFF");
    assert!(!alive(marked) && !alive(emulator));
}

#[test]
fn a_host_with_a_similar_name_keeps_its_processes() {
    let mut demo = Demo::new();
    let ten = demo.host("node10");
    let path = ten.display();
    demo.power_up("node10", "sleep 1000 & :");
    demo.start(
        &format!(
            "exec env -i bash -c 'echo $$ > emulator; exec -a qemu-system-x86_64 tail -f /dev/null {path}/a.sock'"
        ),
        &ten,
        false,
    );
    let emulator = emulator_of(&ten);
    let before = processes_of(&ten);
    demo.power_up("node1", "sleep 1000 & :");
    says(&demo.agent("off", "node1"), 0, "Powered OFF");
    assert!(alive(emulator) && alive(pid_in(&ten.join("pid"))));
    assert!(before.iter().all(|pid| alive(*pid)), "{before:?}");
}

#[test]
fn two_hosts_may_switch_off_a_third_at_the_same_time() {
    let mut demo = Demo::new();
    let host = demo.power_up("node1", "for i in 1 2 3 4 5 6 7 8; do sleep 1000 & done");
    std::thread::scope(|scope| {
        for _ in 0..3 {
            scope.spawn(|| says(&demo.agent("off", "node1"), 0, "Success: "));
        }
    });
    assert_eq!(processes_of(&host), [0u32; 0]);
}

#[test]
fn an_agent_never_fences_the_host_it_runs_on() {
    let mut demo = Demo::new();
    let host = demo.host("node1");
    let state_dir = demo.dir.path().display();
    let body =
        format!("printf 'action=off\\nport=node1\\nstate_dir={state_dir}' | {AGENT} > said 2>&1; echo $? > status");
    demo.power_up("node1", &body);
    assert_eq!(fs::read_to_string(host.join("status")).unwrap(), "1\n");
    let said = fs::read_to_string(host.join("said")).unwrap();
    assert!(said.contains("runs on that host itself"), "{said}");
    assert_eq!(power(&host), "on\n");
    assert!(alive(pid_in(&host.join("pid"))));
}

/// Starts a supervisor when the power is on and there is none, as the demo does.
fn with_power_supply<T>(demo: &Demo, name: &str, then: impl FnOnce() -> T) -> T {
    let (host, stop) = (demo.host(name), Arc::new(AtomicBool::new(false)));
    let stopped = Arc::clone(&stop);
    let watcher = std::thread::spawn(move || {
        let mut children: Vec<Child> = Vec::new();
        while !stopped.load(Ordering::SeqCst) {
            let running = children.last_mut().is_some_and(|child| matches!(child.try_wait(), Ok(None)));
            if !running && fs::read_to_string(host.join("power")).is_ok_and(|text| text == "on\n") {
                let mut command = Command::new("sh");
                command.args(["-c", "echo $$ > pid; sleep 1000"]).current_dir(&host).env("BELAY_DEMO_HOST", &host);
                children.push(command.process_group(0).spawn().unwrap());
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        children
    });
    let result = then();
    stop.store(true, Ordering::SeqCst);
    for mut child in watcher.join().unwrap() {
        let _ = child.kill();
        let _ = child.wait();
    }
    result
}

#[test]
fn reboot_switches_off_and_on_again_and_on_waits_for_the_supervisor() {
    let demo = Demo::new();
    let host = demo.host("node1");
    with_power_supply(&demo, "node1", || {
        says(&demo.agent("on", "node1"), 0, "Success: Powered ON");
        let first = pid_in(&host.join("pid"));
        assert!(alive(first));
        says(&demo.agent("on", "node1"), 0, "Success: Powered ON");
        // The agent answers when the new supervisor exists, which may be before it has written its id.
        fs::remove_file(host.join("pid")).unwrap();
        says(&demo.agent("reboot", "node1"), 0, "Success: Rebooted");
        let second = pid_in(&host.join("pid"));
        assert!(!alive(first) && alive(second) && first != second);
        // Reboot is the default action.
        says(&demo.agent_with("port=node1\n"), 0, "Success: Rebooted");
        assert!(!alive(second));
    });
}

#[test]
fn a_reboot_after_which_the_host_stays_off_still_counts_as_fenced() {
    let mut demo = Demo::new();
    let host = demo.power_up("node1", "sleep 1000 & :");
    let reboot = || demo.agent_with("action=reboot\nport=node1\npower_timeout=1\n");
    let mut output = reboot();
    // The short limit also holds for the end of the processes, which may take longer on a busy machine.
    if String::from_utf8_lossy(&output.stderr).contains("Timed out waiting to power OFF") {
        says(&demo.agent("off", "node1"), 0, "Powered OFF");
        output = reboot();
    }
    says(&output, 0, "Success: Rebooted");
    says(&output, 0, "Timed out waiting to power ON");
    assert_eq!(processes_of(&host), [0u32; 0]);
    says(&demo.agent_with("action=on\nport=node1\npower_timeout=0\n"), 1, "Timed out waiting to power ON");
}

#[test]
#[ignore = "needs root"]
fn without_permission_to_kill_the_agent_fails_with_the_reason() {
    use std::os::unix::fs::PermissionsExt;
    let mut demo = Demo::new();
    let host = demo.power_up("node1", "sleep 1000 & :");
    for dir in [demo.dir.path(), &host] {
        fs::set_permissions(dir, fs::Permissions::from_mode(0o777)).unwrap();
    }
    // The build directory may be closed to that user, so it gets a copy.
    let agent = demo.dir.path().join("agent");
    // Another process writes the copy: a program that this process wrote may be busy when another test forks.
    assert!(Command::new("cp").arg(AGENT).arg(&agent).status().unwrap().success());
    let text = format!("action=off\nport=node1\nstate_dir={}\n", demo.dir.path().display());
    let output = call(Command::new(agent).uid(65534).gid(65534), &text);
    says(&output, 1, "run this agent as the user who runs the demo");
    assert!(alive(pid_in(&host.join("pid"))));
}

#[test]
fn wrong_parameters_are_named_in_the_error() {
    let demo = Demo::new();
    demo.host("node1");
    says(&demo.agent("explode", "node1"), 1, "Unrecognised action 'explode'");
    for name in ["node2", "", "..", ".", "node1/..", "/etc"] {
        says(&demo.agent("off", name), 1, &format!("there is no demo host '{name}'"));
    }
    says(&call(&mut Command::new(AGENT), "action=off\nport=node1\n"), 1, "state_dir=");
    says(&call(&mut Command::new(AGENT), "action=off\nport=a\nstate_dir=/nowhere\n"), 1, "is the demo running?");
    says(&call(&mut Command::new(AGENT), ""), 1, "You have to enter");
    for seconds in ["soon", "-1", "NaN"] {
        says(
            &demo.agent_with(&format!("port=node1\npower_timeout={seconds}\n")),
            1,
            &format!("power_timeout='{seconds}'"),
        );
    }
}
