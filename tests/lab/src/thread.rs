//! The lab's thread, which has its own network and mount namespaces and starts all processes of the lab.
//!
//! One thread must live as long as the lab: namespaces entered by `unshare` belong to a thread, and `PR_SET_PDEATHSIG`
//! fires when the thread that started a process ends. Other threads send it closures.

use crate::power::Machines;
use anyhow::{Context, Result, anyhow};
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use nix::unistd::gettid;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;

/// The lab's directory as its thread sees it.
pub const BASE: &str = "/run/belay-lab";

type Task = Box<dyn FnOnce(&mut Machines) + Send>;

/// The lab's thread. Dropping this stops the thread and kills all processes of the lab.
pub struct LabThread {
    tasks: Sender<Task>,
    thread: Option<JoinHandle<()>>,
    tid: i32,
}

impl LabThread {
    /// Starts the thread and creates its namespaces, with a tmpfs for all disks and only the network card `lo`.
    ///
    /// # Errors
    /// When the namespaces or the tmpfs cannot be made, as without root.
    pub fn start() -> Result<Self> {
        let (tasks, inbox) = channel::<Task>();
        let (ready, started) = channel();
        let thread = std::thread::Builder::new().name("lab-thread".to_owned()).spawn(move || {
            let entered = enter_namespaces();
            let failed = entered.is_err();
            let _ = ready.send(entered);
            if !failed {
                serve(&inbox);
            }
        })?;
        let tid = started.recv().context("the lab thread died")??;
        Ok(Self { tasks, thread: Some(thread), tid })
    }

    /// Runs a closure in the lab's thread, and so in its namespaces, and waits for the result.
    ///
    /// # Errors
    /// When the closure fails, or the thread has exited.
    pub fn ask<T: Send + 'static>(&self, task: impl FnOnce(&mut Machines) -> Result<T> + Send + 'static) -> Result<T> {
        ask(&self.tasks, task)
    }

    /// A handle for another thread.
    #[must_use]
    pub fn handle(&self) -> LabThreadHandle {
        LabThreadHandle(self.tasks.clone())
    }

    /// A path below [`BASE`] as any other thread of this process can open it.
    #[must_use]
    pub fn path(&self, below: impl AsRef<Path>) -> PathBuf {
        let base = BASE.trim_start_matches('/');
        Path::new(&format!("/proc/self/task/{}/root/{base}", self.tid)).join(below)
    }
}

impl Drop for LabThread {
    fn drop(&mut self) {
        let _ = self.ask(|machines| {
            machines.close();
            Ok(())
        });
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// A handle that runs closures in the lab's thread. It does not keep the thread alive.
#[derive(Clone)]
pub struct LabThreadHandle(Sender<Task>);

impl LabThreadHandle {
    /// As [`LabThread::ask`].
    ///
    /// # Errors
    /// When the closure fails, or the thread has exited.
    pub fn ask<T: Send + 'static>(&self, task: impl FnOnce(&mut Machines) -> Result<T> + Send + 'static) -> Result<T> {
        ask(&self.0, task)
    }
}

fn ask<T: Send + 'static>(
    tasks: &Sender<Task>,
    task: impl FnOnce(&mut Machines) -> Result<T> + Send + 'static,
) -> Result<T> {
    let (answer, answered) = channel();
    let boxed: Task = Box::new(move |machines| {
        let _ = answer.send(task(machines));
    });
    tasks.send(boxed).map_err(|_| anyhow!("the lab is closed"))?;
    answered.recv().context("the lab is closed")?
}

fn serve(inbox: &Receiver<Task>) {
    let mut machines = Machines::default();
    // Exit when the lab is closed. Waiting for the last sender to go would not work, because the BMCs' thread holds one
    // while it is blocked in `accept`.
    while !machines.closed()
        && let Ok(task) = inbox.recv()
    {
        task(&mut machines);
    }
}

fn enter_namespaces() -> Result<i32> {
    let step = "cannot build the lab's namespaces; the lab needs root";
    unshare(CloneFlags::CLONE_NEWNS | CloneFlags::CLONE_NEWNET).context(step)?;
    let none: Option<&str> = None;
    // With `MS_SLAVE` the machine never sees these mounts, so a killed run leaves none.
    mount(none, "/", none, MsFlags::MS_REC | MsFlags::MS_SLAVE, none).context(step)?;
    // Only empty control groups outlive a killed lab.
    crate::cgroup::sweep()?;
    std::fs::create_dir_all(BASE)?;
    mount(Some("belay-lab"), BASE, Some("tmpfs"), MsFlags::empty(), Some("mode=755,size=8g")).context(step)?;
    // `systemd-nspawn` creates and removes a directory named after the host there, and other labs use the same names.
    let nspawn = "/run/systemd/nspawn";
    std::fs::create_dir_all(nspawn)?;
    mount(Some("belay-lab"), nspawn, Some("tmpfs"), MsFlags::empty(), Some("mode=755")).context(step)?;
    Ok(gettid().as_raw())
}
