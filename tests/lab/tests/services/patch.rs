//! `belay patch` with apt, which upgrades Belay's own packages, beside a busy Linux guest and the service with its
//! client.

use super::stage::{Stage, must, raises};
use anyhow::{Result, ensure};
use belay_lab::cluster::package_files;
use belay_lab::{Host, until};
use serde_json::Value;
use std::time::Duration;

pub(super) const LINUX: &str = "linux1";
/// For all three hosts, on a busy machine.
const WHOLE_RUN: Duration = Duration::from_secs(2400);

const REPOSITORY: &str = r#"cd /srv/vm && for deb in belay*.deb; do
    ar p "$deb" $(ar t "$deb" | grep ^control) >old.tar && mkdir control && tar -C control -xf old.tar &&
    sed -i -E 's/^Version: .*/&+1/; s/belay \(= [^)]*/&+1/' control/control &&
    tar -C control -caf $(ar t "$deb" | grep ^control) . && ar r "$deb" control.tar* && rm -r control* || exit
done; dpkg-scanpackages . >Packages"#;

/// The programs of h1 kill its `belayd`, and the first update of h2 fails.
const PREPARATION: &str = r#"rm -f /etc/apt/sources.list.d/* /var/lib/apt/lists/*_* &&
echo 'deb [trusted=yes] file:/srv/vm ./' >/etc/apt/sources.list && cd /etc/cluster/patch.d &&
printf '#!/bin/sh\n[ $BELAY_PATCH_HOST$BELAY_THIS_HOST != h1h1 ] || ! mkdir /run/${0##*/} || systemctl kill -s KILL --kill-whom=main belayd\n' |
    tee ready-kill before-kill update-kill >after-kill &&
printf '#!/bin/sh\n[ $BELAY_THIS_HOST != h2 ] || ! mkdir /run/failed\n' >update-once && chmod 755 *"#;

/// It rewrites 16 MiB of its memory again and again.
const WRITER: &str = r#"{"execute":"guest-exec","arguments":{"path":"/bin/sh","arg":["-c",
    "while sleep 1; do dd if=/bin/busybox bs=1M count=1 | tee $(seq 16 | sed s,^,/tmp/busy,) >/dev/null; done"]}}"#;

pub(super) fn all_hosts(stage: &Stage) -> Result<()> {
    let (cluster, [first, second, third]) = (&stage.cluster, [0, 1, 2].map(|number| &stage.hosts()[number]));
    for package in package_files("debug")? {
        cluster.lab.share(&package)?;
    }
    must(first, REPOSITORY)?;
    stage.hosts().iter().try_for_each(|host| must(host, PREPARATION).map(drop))?;
    let writes = || Some(cluster.lab.history(LINUX).ok()?.pop()?.writes);
    until("the Linux guest writes", WHOLE_RUN, || writes().filter(|writes| *writes > 0))?;
    must(first, &format!("belay migrate {LINUX} --to h1 && virsh qemu-agent-command {LINUX} '{WRITER}'"))?;
    let places = || cluster.vms().iter().map(|vm| Ok(cluster.host_of(vm)?.number)).collect::<Result<Vec<_>>>();
    let boot_ids = || {
        stage.hosts().iter().map(|host| must(host, "cat /proc/sys/kernel/random/boot_id")).collect::<Result<Vec<_>>>()
    };
    let (before, boots) = ((places()?, cluster.boots()?), boot_ids()?);

    eprint!("{}", must(third, "belay patch --watch 10s --yes --no-wait")?);
    let mut kills =
        vec![("empty", first), ("confirm", second), ("reboot", second), ("return", first), ("watch", third)];
    until("the run pauses", WHOLE_RUN, || {
        let run = run_at(stage, third)?;
        // Without the second daemon, the first host could not tell a majority that it leaves.
        let is_due = |step| {
            run["step"] == step && (step != "reboot" || first.run("test -d /run/before-kill").is_ok_and(|it| !it.ok()))
        };
        for (step, host) in kills.extract_if(.., |(step, _)| is_due(*step)) {
            eprintln!("   {step}: belayd on {} is killed", host.name);
            drop(host.run("systemctl kill --signal=KILL --kill-whom=main belayd"));
        }
        (run["state"] != "running").then_some(())
    })?;
    let alarm = raises(third, "patch-paused")?;
    ensure!(alarm.contains("h2: update-once failed with exit status: 1"), "{alarm}");
    ensure!(!is_upgraded(third)?, "the run went on");
    must(first, "belay patch --resume --no-wait")?;
    until("the run ends", WHOLE_RUN, || run_at(stage, first).filter(|run| run["state"] != "running"))?;
    let rest = first.run("belay patch --follow")?;
    eprint!("{}{}", rest.stdout, rest.stderr);
    ensure!(rest.ok() && rest.stdout.ends_with("Patched: h1, h2, h3\n"), "the run has not ended well");

    stage.rests()?;
    for (host, boot) in stage.hosts().iter().zip(boot_ids()?) {
        ensure!(is_upgraded(host)? && !boots.contains(&boot), "{} is not patched", host.name);
    }
    ensure!(
        (places()?, cluster.boots()?) == before && cluster.fenced() == 0,
        "a VM is not back or has restarted, or a host was fenced"
    );
    let events = must(first, "belay events --last 1000 | sed -n '/root patches/,$p'")?;
    for vm in cluster.vms() {
        let count = events.lines().filter(|line| line.contains(vm) && line.contains("migrated to")).count();
        ensure!(count == 2, "{vm} has migrated {count} times");
    }
    let last = writes();
    until("the Linux guest writes on", WHOLE_RUN, || (writes() > last).then_some(())).map(drop)
}

fn run_at(stage: &Stage, host: &Host) -> Option<Value> {
    stage.cluster.lab.status_between_reboots(host)?.get("patch").cloned()
}

fn is_upgraded(host: &Host) -> Result<bool> {
    Ok(must(host, "dpkg-query --show belay")?.trim().ends_with("+1"))
}
