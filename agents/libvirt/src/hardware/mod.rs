//! Reports the host's size and hardware, which the cluster needs for placement: when the agent connects to libvirt, and
//! again whenever a part has changed.
//!
//! | part | read |
//! |---|---|
//! | memory and number of CPUs | with each connection |
//! | huge pages | with each list of domains |
//! | the CPU that guests can get | with each connection, and each check of the host |
//! | the link for migrations | with each check of the host, because only that call names the other hosts |

pub(crate) mod cpu;
pub(crate) mod huge_pages;

use crate::log::log;
use crate::output::Output;
use crate::threads::spawn;
use belay_proto::HostFacts;
use belay_proto::agent::AgentEvent;
use belay_proto::cpu::Cpu;
use belay_proto::migration::MigrationLink;
use belay_system::lock;
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;
use virt::connect::Connect;

/// How long a new connection waits for the CPU. libvirt answers from its cache at once, unless it has to probe QEMU.
const CPU_WITHIN: Duration = Duration::from_secs(1);

pub(crate) struct Hardware {
    output: Arc<Output>,
    /// Whether the hypervisor is on this machine. Otherwise only its size is reported.
    is_local: bool,
    /// What was reported last.
    reported: Mutex<Option<HostFacts>>,
}

impl Hardware {
    pub(crate) fn new(output: Arc<Output>, is_local: bool) -> Arc<Self> {
        Arc::new(Self { output, is_local, reported: Mutex::default() })
    }

    /// Reports everything, for a new connection.
    pub(crate) fn report_all(self: &Arc<Self>, connection: &Arc<Connect>) {
        let info = match connection.node_info() {
            Ok(info) => info,
            Err(error) => return log!("warning: cannot read the size of this host from libvirt: {}", error.message()),
        };
        let mut facts = HostFacts::new(info.memory / 1024, info.cpus);
        // The lock keeps the thread that reads the CPU from reporting before this report is out.
        let mut reported = lock(&self.reported);
        if self.is_local {
            let cpu = self.read_cpu(connection).recv_timeout(CPU_WITHIN);
            (facts.cpu_is_pending, facts.cpu) = (cpu.is_err(), cpu.ok().flatten());
            facts.huge_pages = huge_pages::pools();
            facts.link = reported.as_ref().and_then(|former| former.link);
        }
        self.output.event(AgentEvent::Host(reported.insert(facts).clone()));
    }

    /// Reads the CPU on another thread, and reports it if it has changed. The channel gets it too.
    pub(crate) fn read_cpu(self: &Arc<Self>, connection: &Arc<Connect>) -> mpsc::Receiver<Option<Arc<Cpu>>> {
        let (this, connection, (done, answer)) = (Arc::clone(self), Arc::clone(connection), mpsc::channel());
        spawn("cpu", move || {
            let cpu = cpu::of_host(&connection).map(Arc::new);
            let _ = done.send(cpu.clone());
            this.change(|facts| (facts.cpu, facts.cpu_is_pending) = (cpu.or(facts.cpu.take()), false));
        });
        answer
    }

    pub(crate) fn read_huge_pages(&self) {
        if self.is_local {
            self.change(|facts| facts.huge_pages = huge_pages::pools());
        }
    }

    pub(crate) fn note_link(&self, link: Option<MigrationLink>) {
        self.change(|facts| facts.link = link.or(facts.link));
    }

    fn change(&self, change: impl FnOnce(&mut HostFacts)) {
        let mut reported = lock(&self.reported);
        let Some(facts) = reported.as_mut() else { return };
        let before = facts.clone();
        change(facts);
        if *facts != before {
            self.output.event(AgentEvent::Host(facts.clone()));
        }
    }
}
