//! Commands that have only a socket, as in the demo or on another host.

use crate::hosts::{CONF, Hosts};
use crate::support::{CommandOutput, said};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::PathBuf;
use std::process::Command;
use std::thread;

/// Another socket for the daemon of host 1, as `ssh -L` makes one.
fn forward(hosts: &Hosts) -> PathBuf {
    let (path, daemon) = (hosts.path(1, "forwarded.sock"), hosts.path(1, "control.sock"));
    let listener = UnixListener::bind(&path).unwrap();
    let serve = move |client: UnixStream| {
        let daemon = UnixStream::connect(&daemon).unwrap();
        let (mut replies, mut to_client) = (daemon.try_clone().unwrap(), client.try_clone().unwrap());
        thread::spawn(move || std::io::copy(&mut replies, &mut to_client));
        thread::spawn(move || {
            std::io::copy(&mut &client, &mut &daemon)?;
            daemon.shutdown(std::net::Shutdown::Both)
        });
    };
    thread::spawn(move || listener.incoming().flatten().for_each(serve));
    path
}

fn run(command: &mut Command) -> CommandOutput {
    said(&command.output().unwrap())
}

#[test]
fn commands_need_only_the_socket() {
    let hosts = Hosts::start();
    let socket = forward(&hosts);
    let succeeds = |line: &str| {
        let mut command = hosts.command(1, line);
        command
            .env("BELAY_SOCKET", &socket)
            .env("BELAY_STATE_DIR", hosts.path(1, "nowhere"))
            .env_remove("BELAY_CONFIG");
        let said = run(command.env("EDITOR", "sed -i s/web2/web3/"));
        assert!(said.status == 0 || line.ends_with("diff"), "{line}: {said}");
        said.out
    };
    let in_force = |version: u64| {
        let has = || hosts.read(1).contains(&format!("config_version=\"{version}\""));
        hosts.until("the file to be written", has);
    };
    succeeds("belay vm add web2 path=/nowhere --yes");
    succeeds("belay config edit --yes");
    in_force(3);
    assert!(succeeds("belay config history").contains("added vm:web3; removed vm:web2"));
    assert_eq!(succeeds("belay config show 1 --with-passwords"), CONF);

    let present = hosts.read(1);
    hosts.write(1, &present.replace("web3", "web4"));
    assert!(succeeds("belay config diff").contains("+    <vm name=\"web4\""));
    succeeds("belay config revert");
    assert_eq!(hosts.read(1), present);
    assert!(std::fs::read_to_string(hosts.kept(1, "reverted")).unwrap().contains("web4"));
    assert!(succeeds("belay config apply").contains("does not differ"));
    hosts.write(1, &present.replace("web3", "web5"));
    succeeds("belay config apply --yes");
    in_force(4);
    hosts.write(1, &hosts.read(1).replace("config_version=\"4\"", "config_version=\"5\""));
    succeeds("cman_tool version -r");
    assert!(succeeds("ccs_config_dump -r").contains("config_version=\"5\""));
}
