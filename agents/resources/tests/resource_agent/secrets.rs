//! What a failed program has printed goes into the history, which all users can read.

use crate::host::{Host, assert_fails};
use crate::trees::{fs, ocf, script, tree};
use belay_proto::resources::Answer;

#[test]
fn an_ocf_agent_shows_no_part_of_a_secret_parameter() {
    let host = Host::new();
    host.write_agent("db", "case $1 in start) . /run/t/says; exit 1;; monitor) exit 7;; esac");
    let mut shown = Vec::new();
    for (name, value, says) in [
        ("url", "postgres://app:SECRET@db/shop", "echo ${OCF_RESKEY_url%/*}"),
        ("url", "postgres://app:SECRET@db/shop", "echo $OCF_RESKEY_url | cut -d: -f3"),
        ("password", "SECRET  two blanks", "echo $OCF_RESKEY_password"),
        ("password", "SECRET  two blanks", "echo ${OCF_RESKEY_password%% *}"),
        ("conninfo", "user=a password='SECRET x'", "echo $OCF_RESKEY_conninfo | cut -d= -f3"),
        ("password", "SECRET/1", "echo SECRET%2F1"),
        ("b64", "/SECRET+x=", "echo $OCF_RESKEY_b64"),
        ("pin", "SECRE", "echo $OCF_RESKEY_pin"),
    ] {
        std::fs::write(host.path("says"), says).unwrap();
        host.must("cp $D/says /run/t");
        let tree = tree([ocf("test", "db", &[(name, value)])]);
        let mut client = host.watch(&tree);
        let Answer::Failed(text) = client.start("web", &tree) else { panic!("{says}") };
        assert!(text.contains("db start ended with status 1: "), "{text}");
        assert_eq!(client.stop("web"), Answer::Done);
        shown.extend(text.contains("SECRE").then_some(text));
    }
    assert_eq!(shown, [""; 0]);
}

#[test]
fn a_script_shows_no_password_of_a_uri() {
    let host = Host::new();
    host.must("echo 'echo cannot reach ftp://app:SECRET@db/a; exit 1' >/run/t/a.start");
    let tree = tree([script(&host, "a")]);
    assert_fails(host.watch(&tree).start("web", &tree), "cannot reach ftp://app:********@db/a");
}

#[test]
fn a_mount_does_not_show_the_password_that_it_gets() {
    let host = Host::new();
    let mount = host.write_program("mount", "echo \"$PASSWD is wrong\"; exit 1");
    host.must(&format!("mount -t tmpfs programs /usr/local/sbin; cp {mount} /usr/local/sbin"));
    let tree = tree([fs("//server/share", |it| {
        (it.fstype, it.options) = (Some("cifs".to_owned()), Some("user=a,password=SECRETci,,fs".to_owned()));
    })]);
    assert_fails(host.watch(&tree).start("web", &tree), "status 1: <password> is wrong");
}
