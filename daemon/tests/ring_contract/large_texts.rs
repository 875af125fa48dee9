//! Whole daemons on real corosync with the largest `cluster.conf`. It needs many messages of the ring.

use crate::corosync::Hosts;
use belay_config::MAX_BYTES;
use serde_json::{Value, json};
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::{Duration, Instant};

/// The time limit for anything that must happen. Beside the lab, a daemon needs minutes only to load this state.
const PATIENCE: Duration = Duration::from_secs(1200);

/// A configuration of this size, with a comment of random characters.
fn conf(version: u64, bytes: usize) -> String {
    let nodes = [1, 2, 3].map(|id| format!("<clusternode name='node{id}' nodeid='{id}'/>")).concat();
    let mut text =
        format!("<cluster name='lab' config_version='{version}'><clusternodes>{nodes}</clusternodes></cluster><!--");
    let mut random = version;
    while text.len() < bytes - "-->".len() {
        random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        let letter = char::from(b' ' + u8::try_from((random >> 33) % 95).expect("it is below 95"));
        text.push(if letter == '-' { '\n' } else { letter });
    }
    text + "-->"
}

struct Daemon {
    folder: PathBuf,
    process: Child,
}

impl Daemon {
    fn start(hosts: &Hosts, node: u32, folder: &Path) -> Self {
        let words = hosts.lab.host(node).expect("one of three").words();
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]).args(["setpriv", "--pdeathsig", "KILL", env!("CARGO_BIN_EXE_belayd")]);
        command.args([
            "--node",
            &format!("node{node}"),
            "--log",
            "stderr",
            "--agent",
            "/nowhere",
            "--watchdog",
            "/nowhere",
        ]);
        for (option, name) in [("--config", "cluster.conf"), ("--state-dir", "state"), ("--socket", "control.sock")] {
            command.arg(option).arg(folder.join(name));
        }
        let log = File::options().create(true).append(true).open(folder.join("log")).expect("a log");
        Self { folder: folder.to_owned(), process: command.stderr(log).spawn().expect("belayd starts") }
    }

    /// Sends a new configuration. Returns the connection with the answer.
    fn configure(&self, text: &str, replaces: u64) -> BufReader<UnixStream> {
        let request = json!({ "configure": { "text": text, "replaces": replaces } });
        let parameters = json!({ "id": format!("after-{replaces}"), "request": request });
        let call = json!({ "method": "io.belay.Cluster.Submit", "parameters": parameters });
        let mut stream = UnixStream::connect(self.folder.join("control.sock")).expect("the daemon listens");
        stream.set_read_timeout(Some(PATIENCE)).expect("a time limit");
        stream.write_all(format!("{call}\0").as_bytes()).expect("the daemon reads the call");
        BufReader::new(stream)
    }

    fn until_its_file_is(&self, text: &str) {
        let began = Instant::now();
        while fs::read_to_string(self.folder.join("cluster.conf")).expect("it has a file") != text {
            let log = || fs::read_to_string(self.folder.join("log")).unwrap_or_default();
            assert!(began.elapsed() < PATIENCE, "the file was not replaced: {}", log());
            std::thread::sleep(Duration::from_millis(200));
        }
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Puts a text into force. Repeats the request while the members change, as the commands do.
fn applies(daemon: &Daemon, text: &str, replaces: u64, mut meanwhile: impl FnMut()) {
    let began = Instant::now();
    loop {
        let mut connection = daemon.configure(text, replaces);
        meanwhile();
        let mut reply = Vec::new();
        connection.read_until(0, &mut reply).expect("an answer");
        reply.pop();
        let reply: Value = serde_json::from_slice(&reply).expect("it is JSON");
        match reply["parameters"]["code"].as_str() {
            Some("success") => return println!("version {} is in force after {:?}", replaces + 1, began.elapsed()),
            Some("quorum") | None if began.elapsed() < PATIENCE => {}
            _ => panic!("{reply}"),
        }
    }
}

#[test]
fn the_largest_configuration_reaches_all_members_and_survives_their_deaths() {
    let (hosts, dir) = (Hosts::new(), tempfile::tempdir().expect("a folder"));
    let folder = |node: u32| dir.path().join(format!("node{node}"));
    let [second, third] = [2, 3].map(|version| conf(version, MAX_BYTES));
    for node in 1..=3 {
        // The daemon must not touch the file of this machine, and leaves one alone that is written by hand.
        let own_file = "mount -t tmpfs tmpfs /etc/corosync && echo '# by hand' > /etc/corosync/corosync.conf";
        hosts.lab.host(node).and_then(|host| host.run(&["sh", "-c", own_file])).expect("a folder of its own");
        fs::create_dir(folder(node)).expect("a folder");
        let text = if node == 1 { second.clone() } else { conf(1, 1000) };
        fs::write(folder(node).join("cluster.conf"), text).expect("a file");
    }
    let start = |node| Daemon::start(&hosts, node, &folder(node));

    // The file of one host begins the cluster, and a host that joins later gets it in a snapshot.
    let (one, two) = (start(1), start(2));
    two.until_its_file_is(&second);
    let mut three = Some(start(3));
    three.iter().for_each(|three| three.until_its_file_is(&second));

    // A member dies while the request is on its way, and returns with its store.
    applies(&two, &third, 2, || three = None);
    let three = start(3);
    [&one, &two, &three].iter().for_each(|daemon| daemon.until_its_file_is(&third));

    // All die, and only the stores have the text.
    drop((one, two, three));
    (1..=3).for_each(|node| fs::write(folder(node).join("cluster.conf"), conf(1, 1000)).expect("a file"));
    [1, 2, 3].map(start).iter().for_each(|daemon| daemon.until_its_file_is(&third));
}
