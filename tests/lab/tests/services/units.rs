//! Units that systemd would start again, or that run nothing themselves.

use super::stage::{Stage, must, refused};
use anyhow::{Result, ensure};

const UNITS: [(&str, &str); 4] = [
    ("lazy.socket", "[Socket]\nListenStream=/run/lazy.sock"),
    ("lazy.service", "[Service]\nExecStart=/bin/sleep 1d"),
    ("all.service", "[Service]\nType=oneshot\nExecStart=/bin/true\nRemainAfterExit=yes"),
    ("all@.service", "[Unit]\nPartOf=all.service\n[Service]\nExecStart=/bin/sleep 1d"),
];

const SERVICES: &str = r#"<service name="lazy" autostart="0"><systemd name="lazy"/></service><service name="all" autostart="0"><systemd name="all"/></service>"#;

pub(crate) fn sockets_and_wrappers(stage: &Stage) -> Result<()> {
    let host = stage.owner()?;
    for (name, text) in UNITS {
        must(host, &format!("cat >/run/systemd/system/{name} <<'END'\n{text}\nEND"))?;
    }
    must(host, "systemctl daemon-reload && systemctl start lazy.socket all@one")?;
    stage.configure(&[("</rm>", &format!("{SERVICES}</rm>"))])?;

    must(host, &format!("clusvcadm -e lazy -m {} && systemctl is-active lazy.service", host.name))?;
    must(host, "clusvcadm -d lazy")?;
    let states = refused(host, "systemctl is-active lazy.socket lazy.service")?;
    ensure!(states == "inactive\ninactive\n", "the next client would start it again: {states}");

    refused(host, &format!("clusvcadm -e all -m {}", host.name))?;
    let why = must(host, "belay why service:all")?;
    ensure!(why.contains("name the real one, such as all@one.service"), "{why}");
    must(host, "clusvcadm -d all && systemctl stop all@one")?;
    stage.configure(&[(SERVICES, "")])
}
