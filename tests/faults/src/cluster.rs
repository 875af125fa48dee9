//! A cluster of three hosts with real daemons, and what a test can ask about it.

use crate::configuration::Configuration;
use crate::folder::Folder;
use crate::waiting::until;
use anyhow::{Context, Result, bail};
use belay_demo::layout::{Run, built_programs};
use belay_demo::power::PowerSupply;
use belay_demo::reaper::Reaper;
use belay_demo::sampler::{Copy, Sampler, Seen};
use belay_demo::{client, shared_files};
use belay_proto::NodeId;
use belay_proto::control::{MemberStatus, Phase, ServiceStatus, Status};
use belay_proto::history::HistoryEvent;
use belay_proto::service::ServiceState;
use belayd::ring::local::start_sequencer;
use nix::fcntl::{Flock, FlockArg};
use std::fs;
use std::time::Duration;

/// How long a member may be silent before the others treat it as lost, in a test that waits for that.
const SHORT_TOKEN: Duration = Duration::from_secs(3);

/// The same in all other tests. A host that only stalls must not be fenced.
const LONG_TOKEN: Duration = Duration::from_secs(15);

/// The time limit for an answer. The daemon answers from memory, but the machine may be busy.
const ANSWER_LIMIT: Duration = Duration::from_secs(20);

/// The time limit for one daemon when another one could answer too.
const QUICK: Duration = Duration::from_secs(2);

/// Three hosts.
pub struct Cluster {
    /// The directories of the run.
    pub run: Run,
    /// Waits for all child processes of the test.
    pub reaper: Reaper,
    /// The hosts' power supply.
    pub supply: PowerSupply,
    sampler: Sampler,
    folder: Folder,
}

impl Cluster {
    /// Creates the hosts, which are off.
    ///
    /// # Errors
    /// When a program is missing or a file cannot be written.
    pub fn build(configuration: &Configuration) -> Result<Self> {
        let folder = Folder::new()?;
        let run = Run::at(folder.path())?;
        let (programs, reaper) = (built_programs()?, Reaper::start()?);
        {
            // The first test fills libvirt's cache for all, also for those in other processes.
            let lock = fs::File::create(programs.join("belay-faults-libvirt-cache.lock"))?;
            let _one_at_a_time = Flock::lock(lock, FlockArg::LockExclusive).map_err(|(_, errno)| errno)?;
            shared_files::build(&run, &programs, &programs.join("belay-faults-libvirt-cache"), &reaper)?;
        }
        let token = if configuration.silences_hosts { SHORT_TOKEN } else { LONG_TOKEN };
        for host in run.hosts() {
            fs::write(host.options(), format!("--ring-token={}s\n", token.as_secs()))?;
        }
        // The sequencer runs in this process and not in a host, so that each host can fail alone.
        start_sequencer(&run.ring(), token)?;
        let supply = PowerSupply::new(&run, &programs, &reaper)?;
        let vms: Vec<&str> = configuration.vms.iter().map(|(vm, _)| vm.as_str()).collect();
        let sampler = Sampler::start(&run, &vms)?;
        let cluster = Self { run, reaper, supply, sampler, folder };
        for (vm, _) in &configuration.vms {
            cluster.define(vm, vm)?;
        }
        for host in cluster.run.hosts() {
            fs::write(host.config(), configuration.text(&cluster.run))?;
        }
        Ok(cluster)
    }

    /// Creates the hosts, switches them on and waits until their VMs run.
    ///
    /// # Errors
    /// When that does not happen.
    pub fn start(configuration: &Configuration) -> Result<Self> {
        let cluster = Self::build(configuration)?;
        cluster.switch_on()?;
        cluster.all_run(configuration)?;
        Ok(cluster)
    }

    /// Switches the hosts on and waits until they form a cluster.
    ///
    /// # Errors
    /// When they do not.
    pub fn switch_on(&self) -> Result<()> {
        self.supply.switch_on()?;
        self.whole()
    }

    /// Writes a definition of the VM `name` to the file of the VM `file`.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn define(&self, file: &str, name: &str) -> Result<()> {
        let path = self.run.definitions().join(format!("{file}.xml"));
        fs::write(path, self.definition(name)?)?;
        Ok(())
    }

    /// The definition of a VM. Without ACPI its guest ignores a shutdown, so that a test can break each stop in the
    /// middle.
    ///
    /// # Errors
    /// When the demo's cannot be read.
    pub fn definition(&self, name: &str) -> Result<String> {
        let text = fs::read_to_string(self.run.definitions().join("web2.xml"))?;
        Ok(text.replace("web2", name).replace("<acpi/>", ""))
    }

    /// Waits until each of the three hosts reports that all are members of a quorate cluster.
    ///
    /// # Errors
    /// When that does not happen.
    pub fn whole(&self) -> Result<()> {
        until("all three hosts to be a cluster", || {
            for host in self.run.hosts() {
                let status = client::status(&host)?;
                // A detail names what is missing, for example a hypervisor that has not answered yet.
                let online = status.members.iter().filter(|member| member.online && member.detail.is_empty()).count();
                if !status.quorate || status.phase != Phase::Working || online != self.run.hosts().len() {
                    return Ok(None);
                }
            }
            Ok(Some(()))
        })
    }

    /// Waits until every VM with autostart runs once.
    ///
    /// # Errors
    /// When that does not happen.
    pub fn all_run(&self, configuration: &Configuration) -> Result<()> {
        for (vm, attributes) in &configuration.vms {
            if !attributes.contains("autostart=\"0\"") {
                self.runs(vm)?;
            }
        }
        Ok(())
    }

    /// Waits until the VM runs: one process, on the host that the cluster calls its owner.
    ///
    /// # Errors
    /// When that does not happen.
    pub fn runs(&self, vm: &str) -> Result<Copy> {
        until(&format!("{vm} to run"), || self.running(vm))
    }

    /// Waits until the VM's guest has reported this many boots, since a QEMU process may hang before it boots.
    ///
    /// # Errors
    /// When that does not happen.
    pub fn guest_is_up(&self, vm: &str, times: usize) -> Result<()> {
        until(&format!("the guest of {vm} to report its boot number {times}"), || {
            let said = self.seen().guest_up.get(vm).map_or(0, Vec::len);
            Ok((said >= times).then_some(()))
        })
    }

    /// Waits until the VM runs in another process than this one.
    ///
    /// # Errors
    /// When that does not happen.
    pub fn runs_elsewhere(&self, vm: &str, old: &Copy) -> Result<Copy> {
        until(&format!("{vm} to run again"), || Ok(self.running(vm)?.filter(|copy| copy.pid != old.pid)))
    }

    /// The VM's only process, if the cluster and the process table agree on it.
    ///
    /// # Errors
    /// When no daemon answers.
    pub fn running(&self, vm: &str) -> Result<Option<Copy>> {
        let service = self.service(vm)?;
        let seen = self.seen().running(vm);
        let [copy] = seen.as_slice() else { return Ok(None) };
        let there = service.state == ServiceState::Started && service.owner == Some(NodeId(copy.host));
        Ok(there.then(|| copy.clone()))
    }

    /// All processes of VMs so far.
    #[must_use]
    pub fn seen(&self) -> Seen {
        self.sampler.seen()
    }

    /// Reads the process table again and returns all processes of VMs. The last reading may be older than the test's
    /// last action.
    ///
    /// # Errors
    /// When the thread that reads it has ended.
    pub fn look(&self) -> Result<Seen> {
        let before = self.seen().samples;
        // The current reading may have begun too early.
        until("the process table to be read", || Ok(Some(self.seen()).filter(|seen| seen.samples > before + 1)))
    }

    /// The status that a host reports.
    ///
    /// # Errors
    /// When its daemon does not answer.
    pub fn status(&self, host: u32) -> Result<Status> {
        client::status_within(&self.run.host(host), ANSWER_LIMIT)
    }

    /// The status that the first quorate host reports.
    ///
    /// # Errors
    /// When there is none.
    pub fn any_status(&self) -> Result<Status> {
        let quorate = |host: &_, limit| client::status_within(host, limit).ok().filter(|status| status.quorate);
        let hosts = self.run.hosts();
        // A daemon that hangs must not use up the time for the others.
        let quick = hosts.iter().find_map(|host| quorate(host, QUICK));
        let any = quick.or_else(|| hosts.iter().find_map(|host| quorate(host, ANSWER_LIMIT)));
        any.context("no host is in a quorate view")
    }

    /// The status of a VM.
    ///
    /// # Errors
    /// When no daemon answers or none knows the VM.
    pub fn service(&self, vm: &str) -> Result<ServiceStatus> {
        let found = client::service(&self.any_status()?, vm);
        found.with_context(|| format!("there is no service vm:{vm}"))
    }

    /// The status of a member as the host `asked` reports it.
    ///
    /// # Errors
    /// When the daemon does not answer.
    pub fn member(&self, asked: u32, host: u32) -> Result<MemberStatus> {
        let found = self.status(asked)?.members.into_iter().find(|member| member.id == NodeId(host));
        found.with_context(|| format!("node{host} is no member"))
    }

    /// The history that a host reports, oldest first.
    ///
    /// # Errors
    /// When its daemon does not answer.
    pub fn history(&self, host: u32) -> Result<Vec<HistoryEvent>> {
        client::events_within(&self.run.host(host), 1000, ANSWER_LIMIT)
    }

    /// A host's log.
    #[must_use]
    pub fn log(&self, host: u32) -> String {
        self.run.host(host).logged()
    }

    /// Waits until a host's log contains this text, since a daemon may log a step a moment after it.
    ///
    /// # Errors
    /// When they do not come.
    pub fn logs(&self, host: u32, words: &str) -> Result<()> {
        let what = format!("the log of node{host} to say '{words}'");
        until(&what, || Ok(self.log(host).contains(words).then_some(())))
    }

    /// The processes of these VMs.
    ///
    /// # Errors
    /// When one of them does not run.
    pub fn processes(&self, vms: &[&str]) -> Result<Vec<i32>> {
        vms.iter().map(|vm| Ok(self.runs(vm)?.pid)).collect()
    }

    /// Ends a test and checks that no VM ever ran twice. Dropping the cluster switches it off.
    ///
    /// # Errors
    /// When a VM ran twice at the same moment.
    pub fn end(self) -> Result<()> {
        let seen = self.seen();
        if seen.max_copies != 1 {
            bail!("a VM ran {} times at the same moment: {:#?}", seen.max_copies, seen.copies);
        }
        self.finish();
        Ok(())
    }

    /// Ends a test in which no VM ran.
    pub fn finish(mut self) {
        self.folder.done = true;
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if let Err(error) = self.supply.shut_down() {
            eprintln!("the hosts cannot be switched off: {error:#}");
        }
    }
}
