//! A disk that QEMU reaches over the network, on a real server of NBD.

use crate::agent::{Agent, wait_until};
use crate::embedded::Embedded;
use crate::guest::Guest;
use belay_proto::agent::{AgentEvent, Answer, CallKind};
use belay_proto::disks::KnownDisks;
use std::fs;
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command};

struct Server(Child);

impl Server {
    fn start(image: &Path, port: u16) -> Self {
        let options = ["--persistent", "--shared=4", "--format=raw", "--bind=127.0.0.1", &format!("--port={port}")];
        let server = Self(Command::new("qemu-nbd").args(options).arg(image).spawn().expect("qemu-nbd"));
        wait_until("qemu-nbd listens", || TcpStream::connect(("127.0.0.1", port)).is_ok());
        server
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn findings(agent: &mut Agent, xml: &str) -> Vec<String> {
    let disks = KnownDisks::default();
    match agent.call(CallKind::Check { name: "web1".into(), xml: xml.into(), kept_by_libvirt: false, disks }) {
        Ok(Answer::Checked(found)) => found.into_iter().map(|finding| finding.text).collect(),
        other => panic!("a check gave {other:?}"),
    }
}

#[test]
fn a_server_that_is_gone_is_reported_and_found_by_a_check() {
    let hypervisor = Embedded::new();
    let image = hypervisor.dir().join("served.img");
    fs::write(&image, vec![0; 1 << 20]).expect("an image");
    // Below the ports that the kernel gives to connections, so that it stays free while the server is away.
    let port = (20_809..21_000).find(|port| TcpListener::bind(("127.0.0.1", *port)).is_ok()).expect("a free port");
    let server = Server::start(&image, port);
    let disk = format!(
        "<disk type='network'><driver name='qemu' type='raw'/><target dev='vdb' bus='virtio'/>\
         <source protocol='nbd'><host name='127.0.0.1' port='{port}'/></source></disk></devices>"
    );
    let xml = hypervisor.definition("web1", Guest::Idle).replace("</devices>", &disk);
    let mut agent = hypervisor.agent();
    assert_eq!(findings(&mut agent, &xml), [""; 0]);
    agent.start_domain("web1", &xml);

    drop(server);
    let place = agent.expect("the trouble", |event| match event {
        AgentEvent::StorageHangs { domains, .. } => {
            domains.get("web1").filter(|place| place.starts_with("nbd")).cloned()
        }
        _ => None,
    });
    assert_eq!(place, format!("nbd at 127.0.0.1 port {port}"));
    let found = findings(&mut agent, &xml).concat();
    assert!(found.starts_with(&format!("the storage {place} does not answer")) && found.contains("refused"), "{found}");

    let _server = Server::start(&image, port);
    let last = |agent: &Agent| {
        agent.events().into_iter().rev().find_map(|event| match event {
            AgentEvent::StorageHangs { domains, .. } => Some(domains),
            _ => None,
        })
    };
    wait_until("the trouble ends", || last(&agent).is_some_and(|domains| domains.is_empty()));
    agent.destroy("web1", 0);
}
