//! `belay report`.

use crate::support::{Script, TestCluster, alpha, binary, event, said};
use belay_proto::alarm::AlarmKind;
use belay_proto::history::Severity;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

const CONF: &str = r#"<cluster name="alpha" config_version="7"><!-- s3cret --><clusternodes><clusternode name="node1" nodeid="1">
<fence><method name="1"><device name="bmc" odd="s3cret"/></method></fence></clusternode></clusternodes>
<fencedevices><fencedevice name="bmc" agent="fence_x" passwd="s3cret&quot;&amp;1"/></fencedevices>
<rm migration_uri="qemu+ssh://root:uri-s3cret@%s/system"><resources><ocf name="a" agent="a"><parameter name="login" value="own-s3cret"/>
<parameter name="config" value="/etc/a.conf"/></ocf></resources></rm><notifications webhook="https://example.com/s3cret"/></cluster>"#;

#[test]
fn a_report_has_what_a_bug_report_needs_and_no_password() {
    let mut status = alpha();
    let alarm = AlarmKind::FenceDeviceFails.alarm("the agent says: s3cret\"&1 is wrong");
    crate::support::set_alarms(&mut status, [alarm]);
    status.services[0].name = "vm:keycloak".parse().unwrap();
    let definition = "<domain><name>web1</name><devices><graphics passwd='vnc-s3cret'/></devices></domain>";
    let script =
        Script { events: vec![event(1, "failed with vnc-s3cret", None, Severity::Error)], ..Script::new(status) };
    let world = TestCluster::new(script);
    let folder = world.folder.path();
    fs::create_dir_all(folder.join("configurations")).unwrap();
    fs::create_dir_all(folder.join("definitions/web1")).unwrap();
    fs::write(folder.join("definitions/web1/1"), definition).unwrap();
    fs::write(folder.join("db.xml"), definition.replace("web1", "db").replace("vnc-", "file-")).unwrap();
    let vm = format!("<vm name='db' path='{}' status_program='check -pcommand-s3cret'/></rm>", folder.display());
    fs::write(folder.join("configurations/7"), CONF.replace("</rm>", &vm)).unwrap();
    fs::write(folder.join("cluster.conf"), CONF.replace("s3cret&quot;", "new-s3cret")).unwrap();
    // Other programs may print the same passwords, and others.
    let journal = "#!/bin/sh\necho \"$* -pcommand-s3cret file-s3cret 'keycloak' is gone new-s3cret&1 https://example.com/s3cret s3cret&quot;&amp;1 password=s3cret uri-s3cret http://a:other-s3cret@proxy https://a/b?sig=s3cret\"\n";
    fs::create_dir(folder.join("bin")).unwrap();
    fs::write(folder.join("bin/journalctl"), journal).unwrap();
    fs::set_permissions(folder.join("bin/journalctl"), Permissions::from_mode(0o755)).unwrap();

    let path = format!("{}:{}", folder.join("bin").display(), std::env::var("PATH").unwrap());
    let mut command = binary(folder, "belay");
    command.env("PATH", path).env("BELAY_STATE_DIR", folder).env("BELAY_CONFIG", folder.join("cluster.conf"));
    command.args(["report", "--since", "1h"]).arg(folder.join("a.tar.gz"));
    let output = said(&command.output().unwrap());
    assert_eq!(output.status, 0, "{output}");
    assert_eq!(said(&command.output().unwrap()).status, 1, "it must not overwrite a file");
    assert_eq!(fs::metadata(folder.join("a.tar.gz")).unwrap().permissions().mode() & 0o777, 0o600);

    let unpacked = folder.join("unpacked");
    fs::create_dir(&unpacked).unwrap();
    let tar = Command::new("tar").args(["-xzf", "../a.tar.gz", "--strip-components=1"]).current_dir(&unpacked).status();
    assert!(tar.unwrap().success());
    let mut texts = String::new();
    for entry in fs::read_dir(&unpacked).unwrap() {
        let entry = entry.unwrap();
        let (name, text) = (entry.file_name().into_string().unwrap(), fs::read_to_string(entry.path()).unwrap());
        assert!(!text.contains("s3cret"), "{name}: {text}");
        assert!(output.out.contains(&name), "{output}");
        texts += &format!("{name}: {text}");
    }
    let status: serde_json::Value = serde_json::from_slice(&fs::read(unpacked.join("status.json")).unwrap()).unwrap();
    assert_eq!(status["services"][0]["name"], "vm:keycloak");
    let parts = [
        "'keycloak' is gone",
        "Cluster alpha: quorate",
        "failed with ***",
        "<name>web1</name>",
        "agent=\"fence_x\"",
        "--since=-3600s",
        "/etc/a.conf",
    ];
    for part in parts {
        assert!(texts.contains(part), "{part} is missing in {texts}");
    }
}
