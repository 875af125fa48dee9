//! The cluster that all scenes share, and what must hold after each of them.

use anyhow::{Context, Result, ensure};
use belay_lab::cluster::Cluster;
use belay_lab::shop::{self, Client, Holders, Program, Thing};
use belay_lab::{Guest, Host, Lab, device, disk, expect, until};
use serde_json::Value;
use std::fs;
use std::net::Ipv4Addr;
use std::os::unix::fs::PermissionsExt;
use std::time::{Duration, Instant};

/// No step takes that long, even on a busy machine.
pub(crate) const PATIENCE: Duration = Duration::from_secs(180);

pub(crate) const SHOP: &str = "service:shop";
/// A VM that has nothing to do with the service.
pub(crate) const BYSTANDER: &str = "web1";
/// A VM that depends on it.
pub(crate) const DEPENDANT: &str = "app1";
/// The address of a second service, on an interface that the cluster does not need.
pub(crate) const FRONT: Ipv4Addr = Ipv4Addr::new(10, 78, 0, 100);
/// The last resource of the service: the script `gate` beside this file.
pub(crate) const GATE: &str = r#"<script name="gate" file="/usr/local/bin/gate"/>"#;

const CONF: &str = "etc/cluster/cluster.conf";

pub(crate) struct Stage {
    pub(crate) client: Client,
    pub(crate) holders: Holders,
    pub(crate) cluster: Cluster,
}

impl Stage {
    pub(crate) fn boot() -> Result<Self> {
        Self::beside(Guest::new(BYSTANDER))
    }

    /// With another VM in place of [`BYSTANDER`].
    pub(crate) fn beside(bystander: Guest) -> Result<Self> {
        let attributes = r#"depend="service:shop" depend_mode="soft""#;
        let guests = [bystander, Guest { attributes, ..Guest::new(DEPENDANT) }];
        let cluster = Cluster::boot_after("debug", &[("h1", "off"), ("h2", "off"), ("h3", "off")], &guests, prepare)?;
        guests.iter().for_each(|guest| cluster.watch.migrating(guest.name));
        let things = vec![Thing::Address(shop::ADDRESS), Thing::Address(FRONT), Thing::FileSystem];
        Ok(Self { client: Client::start(&cluster.lab)?, holders: Holders::start(&cluster.lab, things)?, cluster })
    }

    /// What must hold after a scene that began at `start`.
    pub(crate) fn check(&self, start: Instant) -> Result<()> {
        self.client.check(self.rests()?)?;
        self.holders.check()?;
        self.cluster.check_guests()?;
        let [put, insert] = Program::ALL.map(|program| self.client.gap(program, start).as_secs_f64());
        eprintln!("   no answer: {put:.2} s to PUT, {insert:.2} s to INSERT");
        Ok(())
    }

    /// Two hosts that had written to the file system at the same time would have damaged it.
    pub(crate) fn ends_well(&self) -> Result<()> {
        expect::boots(&[DEPENDANT]);
        let host = self.owner()?;
        let writes = self.client.check(host)?;
        must(host, &format!("clusvcadm -d {SHOP} && e2fsck -f -n {}", device::PATH))?;
        must(host, &format!("clusvcadm -e {SHOP}"))?;
        eprintln!("{writes} acknowledged writes are stored; {} samples of addresses and mounts", self.holders.check()?);
        Ok(())
    }

    pub(crate) fn hosts(&self) -> &[Host] {
        self.cluster.lab.hosts()
    }

    /// The host after this one.
    pub(crate) fn next(&self, host: &Host) -> &Host {
        &self.hosts()[(host.number + 1) % self.hosts().len()]
    }

    /// The host that has the file system and the address.
    pub(crate) fn owner(&self) -> Result<&Host> {
        let [mounts, addresses] = self.traces()?;
        ensure!(mounts.len() == 1 && mounts == addresses, "{mounts:?} have the mount, and {addresses:?} the address");
        self.cluster.host(&mounts[0])
    }

    /// The hosts with the file system, and those with the address.
    pub(crate) fn traces(&self) -> Result<[Vec<String>; 2]> {
        let lab = &self.cluster.lab;
        Ok([lab.holders(Thing::FileSystem)?, lab.holders(Thing::Address(shop::ADDRESS))?])
    }

    /// Fails if a host has a resource of the service.
    pub(crate) fn is_nowhere(&self) -> Result<()> {
        let traces = self.traces()?;
        ensure!(traces.iter().all(Vec::is_empty), "these have the mount and the address: {traces:?}");
        self.hosts().iter().try_for_each(|host| must(host, "! pgrep --list-full 'nginx|postgres'").map(drop))
    }

    /// The owner and the state of a service, as `clustat` on a host shows them.
    pub(crate) fn shown(&self, host: &Host, service: &str) -> Result<(String, String)> {
        self.cluster.clustat(host)?.services.remove(service).with_context(|| format!("clustat lacks {service}"))
    }

    /// Waits until `clustat` on a host shows a service in this state.
    pub(crate) fn comes_to(&self, host: &Host, service: &str, state: &str) -> Result<()> {
        wait(&format!("{service} is {state}"), || self.shown(host, service).ok().filter(|shown| shown.1 == state))
            .map(drop)
    }

    /// Waits until the service is started where its resources are, and answers.
    pub(crate) fn serves(&self) -> Result<&Host> {
        self.client.is_served(PATIENCE)?;
        wait("the service is started", || {
            let owner = self.owner().ok()?;
            (self.shown(owner, SHOP).ok()? == (owner.name.clone(), "started".to_owned())).then_some(owner)
        })
    }

    pub(crate) fn rests(&self) -> Result<&Host> {
        self.serves()?;
        self.cluster.settled(&self.hosts().iter().collect::<Vec<_>>(), PATIENCE)?;
        // A guest that is still booting ignores the power button, and a stop of the service would wait for it.
        let writes = || {
            let boots = self.cluster.lab.history(DEPENDANT).ok()?;
            boots.last().filter(|boot| boot.writes > 0 && !boot.shut_down).map(drop)
        };
        wait("the guest writes", writes)?;
        self.serves()
    }

    /// The main processes of both programs on the host of the service.
    pub(crate) fn pids(&self) -> Result<(String, [i32; 2])> {
        let host = self.owner()?;
        Ok((host.name.clone(), [Program::Nginx.pid(host)?, Program::Postgres.pid(host)?]))
    }

    /// Replaces texts in `cluster.conf`, and waits until all hosts have the new file.
    pub(crate) fn configure(&self, changes: &[(&str, &str)]) -> Result<()> {
        let host = self.owner()?;
        let mut text = must(host, &format!("cat /{CONF}"))?;
        for (old, new) in changes {
            ensure!(text.contains(old), "cluster.conf lacks {old}: {text}");
            text = text.replacen(old, new, 1);
        }
        let version: u32 = text
            .split("config_version=\"")
            .nth(1)
            .and_then(|it| it.split('"').next())
            .context("no version")?
            .parse()?;
        let [old, new] = [version, version + 1].map(|version| format!("config_version=\"{version}\""));
        must(host, &format!("cat >/{CONF} <<'END' && belay config apply --yes\n{}END", text.replace(&old, &new)))?;
        let has_it = |host: &Host| host.must(&format!("grep '{new}' /{CONF}")).is_ok();
        wait("all hosts have the configuration", || self.hosts().iter().all(has_it).then_some(()))
    }

    /// How often BMCs have switched a host off.
    pub(crate) fn fenced(&self, host: &Host) -> usize {
        self.cluster.lab.bmc(&host.name).iter().filter(|call| call.request == "set power 0").count()
    }
}

impl Drop for Stage {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let status = self.hosts().iter().find_map(|host| host.run("belay status; belay events --last 40").ok());
            eprintln!("{}", status.map(|status| status.stdout).unwrap_or_default());
        }
    }
}

fn prepare(lab: &Lab) -> Result<()> {
    shop::prepare(lab)?;
    let database = shop::ocf(r#"name="db" agent="pgsql""#, &shop::pgsql_parameters()?, "");
    // A script that is a child of the service itself would start before the programs.
    let service = format!(
        r#"    <service name="shop" recovery="restart">{}{database}<systemd name="nginx">{GATE}</systemd></service>"#,
        shop::storage_and_address()
    );
    for host in lab.hosts() {
        let end = format!("{service}\n  </rm>");
        lab.with_disk(&host.name, move |root| {
            disk::put(root, CONF, &fs::read_to_string(root.join(CONF))?.replace("  </rm>", &end))?;
            for script in ["usr/local/bin/gate", "usr/local/bin/front-gate"] {
                disk::put(root, script, include_str!("gate"))?;
                fs::set_permissions(root.join(script), fs::Permissions::from_mode(0o755))?;
            }
            disk::put(root, "etc/systemd/system/idle@.service", "[Service]\nExecStart=/bin/sleep infinity\n")
        })?;
    }
    Ok(())
}

/// Runs a command that must succeed and may take long.
pub(crate) fn must(host: &Host, command: &str) -> Result<String> {
    let output = host.run_within(command, PATIENCE)?;
    ensure!(output.ok(), "on {}: `{command}`: {:?}: {}{}", host.name, output.code, output.stdout, output.stderr);
    Ok(output.stdout)
}

/// Runs a command that must fail, and returns what it says.
pub(crate) fn refused(host: &Host, command: &str) -> Result<String> {
    let output = host.run_within(command, PATIENCE)?;
    ensure!(!output.ok(), "on {}: `{command}` has succeeded: {}", host.name, output.stdout);
    Ok(output.stdout + &output.stderr)
}

pub(crate) fn wait<T>(what: &str, condition: impl FnMut() -> Option<T>) -> Result<T> {
    Ok(until(what, PATIENCE, condition)?.0)
}

/// The text of an alarm that a host shows now.
pub(crate) fn alarm(host: &Host, name: &str) -> Result<Option<String>> {
    let status: Value = serde_json::from_str(&host.run("belay status --json")?.stdout)?;
    let alarms = status["alarm_details"].as_array().context("the status has no alarms")?;
    Ok(alarms.iter().find(|alarm| alarm["name"] == name).map(|alarm| alarm["text"].to_string()))
}

/// Waits for an alarm, and returns its text.
pub(crate) fn raises(host: &Host, name: &str) -> Result<String> {
    wait(&format!("the alarm {name}"), || alarm(host, name).ok()?)
}

/// Waits for the end of an alarm.
pub(crate) fn clears(host: &Host, name: &str) -> Result<()> {
    wait(&format!("the alarm {name} ends"), || alarm(host, name).ok()?.is_none().then_some(()))
}
