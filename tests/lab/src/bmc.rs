//! The hosts' BMCs: one `ipmi_sim` for each host, at the bridge's own address. The real `fence_ipmilan` talks to them.
//! A scene can add a `sushy-emulator` for a host, to which the real `fence_redfish` talks.
//!
//! For each power request, `ipmi_sim` runs a chassis script, which forwards the request to the lab and prints the
//! answer. The script must not start the host itself: the host would inherit `ipmi_sim`'s file descriptors, and
//! `ipmi_sim` would wait until the host closes them.

use crate::command::must;
use crate::host::COMMAND_LIMIT;
use crate::thread::{BASE, LabThread, LabThreadHandle};
use anyhow::{Context, Result};
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::os::fd::AsRawFd;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// The user of all BMCs.
pub const USER: &str = "belay";
/// The password of that user.
pub const PASSWORD: &str = "lab-secret";

/// Where `packaging/install-prerequisites` puts the Redfish emulator.
const SUSHY: &str = "/usr/local/lib/belay-tests/sushy/bin/sushy-emulator";

/// `ipmitool` repeats a request that takes long, and `ipmi_sim` passes each repetition on as soon as the previous one
/// is answered. A slow BMC does not delay what arrives within this time of a delayed answer, or the delays would add up.
const REPEATED_WITHIN: Duration = Duration::from_millis(500);

/// A request that a BMC received.
#[derive(Clone, Debug)]
pub struct Call {
    /// When the BMC carried it out.
    pub at: Instant,
    /// The host of the BMC.
    pub host: String,
    /// The request as `ipmi_sim` writes it: `get power`, `set power 0`.
    pub request: String,
    /// The answer: `power:0`, `ok`.
    pub answer: String,
}

impl Call {
    /// Whether this call proves that the host was off.
    #[must_use]
    pub fn proves_off(&self) -> bool {
        matches!((self.request.as_str(), self.answer.as_str()), ("set power 0", "ok") | ("get power", "power:0"))
    }
}

/// How a BMC misbehaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BmcFault {
    /// It takes this long for each request, also for a query of the power state.
    Slow(Duration),
    /// When it is told to power its host off, it says at once that the host is off. The host is off after this time.
    TooEarly(Duration),
    /// It accepts the command to power off, and truthfully reports that the host is still on. The test decides when the power goes
    /// off.
    Postpones,
    /// It fails this many requests, and then works again.
    Fails(u32),
}

/// All BMCs of a lab.
pub struct Bmcs {
    listener: TcpListener,
    shared: Arc<Shared>,
}

/// What the threads of all BMCs share.
struct Shared {
    lab: LabThreadHandle,
    calls: Mutex<Vec<Call>>,
    /// For each misbehaving BMC: its behaviour, and the time at which it finishes the last request that it has delayed.
    habits: Mutex<BTreeMap<String, (BmcFault, Option<Instant>)>>,
}

impl Bmcs {
    /// Starts a BMC for each host. The first listens on port 623 of `address`, the next ones on the ports after it.
    ///
    /// # Errors
    /// When `ipmi_sim` cannot be started.
    pub fn start(thread: &LabThread, address: &'static str, hosts: &[String]) -> Result<Self> {
        // The lab thread binds it, since a socket belongs to the network namespace of the thread that made it.
        let listener = thread.ask(|_| Ok(TcpListener::bind("127.0.0.1:0")?))?;
        let shared = Arc::new(Shared { lab: thread.handle(), calls: Mutex::default(), habits: Mutex::default() });
        let (accepting, of_server) = (listener.try_clone()?, Arc::clone(&shared));
        std::thread::Builder::new().name("lab-bmc".to_owned()).spawn(move || serve(&accepting, &of_server))?;
        let bmcs = Self { listener, shared };
        for (number, host) in hosts.iter().enumerate() {
            bmcs.add(thread, address, host, port(number))?;
        }
        Ok(bmcs)
    }

    /// Starts a BMC. `name` is its host, or `HOST.2` for a second power supply of the host.
    ///
    /// # Errors
    /// When `ipmi_sim` cannot be started.
    pub fn add(&self, thread: &LabThread, address: &'static str, name: &str, port: u16) -> Result<()> {
        let (name, lab_port) = (name.to_owned(), self.listener.local_addr()?.port());
        thread.ask(move |machines| {
            let folder = write_settings(&name, address, port, lab_port)?;
            let paths = ["lan.conf", "commands", "state"].map(|file| format!("{folder}/{file}"));
            let arguments = ["-c", &paths[0], "-f", &paths[1], "-s", &paths[2], "-n"];
            machines.add_device(&device(&name), "ipmi_sim", &arguments, &format!("{folder}/log"))
        })
    }

    /// Starts a Redfish BMC with a self-signed certificate for a host, and returns the certificate's fingerprint. It
    /// does not wait until the BMC listens.
    ///
    /// # Errors
    /// When `sushy-emulator` is missing or cannot be started.
    pub fn add_redfish(&self, thread: &LabThread, address: &'static str, host: &str, port: u16) -> Result<String> {
        anyhow::ensure!(std::fs::exists(SUSHY)?, "{SUSHY} is missing: run packaging/install-prerequisites servers");
        let (host, lab_port) = (host.to_owned(), self.listener.local_addr()?.port());
        thread.ask(move |machines| {
            let folder = format!("{BASE}/{host}/redfish");
            std::fs::create_dir_all(&folder)?;
            let certify = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=bmc -keyout key \
                           -out certificate && openssl x509 -in certificate -noout -fingerprint -sha256 | cut -d= -f2";
            let fingerprint = must(Command::new("sh").args(["-c", certify]).current_dir(&folder), COMMAND_LIMIT)?;
            let values = format!("FOLDER, HOST, LAB_PORT = {folder:?}, {host:?}, {lab_port}\nUSER, PASSWORD = {USER:?}, {PASSWORD:?}\n");
            let settings = format!("{folder}/settings.py");
            std::fs::write(&settings, values + include_str!("redfish.py"))?;
            let arguments = ["--config", &settings, "--interface", address, "--port", &port.to_string()];
            machines.add_device(&format!("redfish of {host}"), SUSHY, &arguments, &format!("{folder}/log"))?;
            Ok(fingerprint.trim().to_owned())
        })
    }

    /// Changes how a host's BMC misbehaves; `None` for not at all.
    pub fn set_habit(&self, host: &str, habit: Option<BmcFault>) {
        let mut habits = lock(&self.shared.habits);
        habits.remove(host);
        habits.extend(habit.map(|habit| (host.to_owned(), (habit, None))));
    }

    /// All requests that the BMCs received so far.
    #[must_use]
    pub fn calls(&self) -> Vec<Call> {
        lock(&self.shared.calls).clone()
    }
}

impl Drop for Bmcs {
    fn drop(&mut self) {
        // Wakes the thread that is blocked in `accept`, whose socket would keep the network namespace alive.
        let _ = nix::sys::socket::shutdown(self.listener.as_raw_fd(), nix::sys::socket::Shutdown::Both);
    }
}

/// The name of a host's BMC among the lab's devices.
#[must_use]
pub fn device(host: &str) -> String {
    format!("bmc of {host}")
}

/// The UDP port of the BMC of the host with this number, counted from 0.
#[must_use]
pub fn port(number: usize) -> u16 {
    623 + u16::try_from(number).unwrap_or(u16::MAX - 623)
}

/// The TCP port of the Redfish BMC of the host with this number. Nothing answers IPMI on that port.
#[must_use]
pub fn redfish_port(number: usize) -> u16 {
    port(number).saturating_add(8000)
}

fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

fn serve(listener: &TcpListener, shared: &Arc<Shared>) {
    while let Ok((stream, _)) = listener.accept() {
        // A slow BMC must not hold up the others.
        let shared = Arc::clone(shared);
        std::thread::spawn(move || answer(stream, &shared));
    }
}

fn answer(mut stream: TcpStream, shared: &Arc<Shared>) -> Result<()> {
    stream.set_read_timeout(Some(Duration::from_secs(20)))?;
    let mut line = String::new();
    BufReader::new(&stream).read_line(&mut line)?;
    let (host, request) = line.trim().split_once(' ').context("a request has a host and words")?;
    let reply = match shared.carry_out(host, request) {
        Ok(reply) => reply,
        Err(error) => format!("error {error:#}"),
    };
    let (host, request) = (host.to_owned(), request.to_owned());
    lock(&shared.calls).push(Call { at: Instant::now(), host, request, answer: reply.clone() });
    writeln!(stream, "{reply}")?;
    Ok(())
}

impl Shared {
    fn carry_out(self: &Arc<Self>, host: &str, request: &str) -> Result<String> {
        let now = Instant::now();
        let until = |done: Instant| std::thread::sleep(done.saturating_duration_since(Instant::now()));
        let mut answers_at = now;
        match (lock(&self.habits).get_mut(host), request) {
            (Some((BmcFault::Slow(takes), done)), _) => {
                answers_at = done.filter(|done| now < *done + REPEATED_WITHIN).unwrap_or(now + *takes);
                *done = Some(answers_at);
            }
            (Some((BmcFault::Fails(left @ 1..), _)), _) => {
                *left -= 1;
                anyhow::bail!("the BMC is busy");
            }
            (Some((BmcFault::Postpones, _)), "set power 0") => return Ok("postponed".to_owned()),
            (Some((BmcFault::TooEarly(_), Some(_))), "get power") => return Ok("power:0".to_owned()),
            (Some((BmcFault::TooEarly(takes), off)), "set power 0") => {
                // A repeated request must not move the time of the power-off.
                let off = *off.get_or_insert(now + *takes);
                let (lab, host, request) = (self.lab.clone(), host.to_owned(), request.to_owned());
                std::thread::spawn(move || {
                    until(off);
                    let _ = carry_out(&host, &request, &lab);
                });
                return Ok("ok".to_owned());
            }
            _ => {}
        }
        until(answers_at);
        carry_out(host, request, &self.lab)
    }
}

fn carry_out(host: &str, request: &str, handle: &LabThreadHandle) -> Result<String> {
    let (host, request) = (host.to_owned(), request.to_owned());
    handle.ask(move |machines| {
        match request.as_str() {
            "get power" => return Ok(format!("power:{}", u8::from(machines.has_power(&host)))),
            "set power 0" => machines.supply(&host, false)?,
            "set power 1" => machines.supply(&host, true)?,
            "set reset 1" => {
                machines.power_off(&host)?;
                machines.power_on(&host)?;
            }
            other => anyhow::bail!("this chassis cannot {other}"),
        }
        Ok("ok".to_owned())
    })
}

fn write_settings(host: &str, address: &str, port: u16, lab_port: u16) -> Result<String> {
    let folder = format!("{BASE}/{host}/bmc");
    std::fs::create_dir_all(format!("{folder}/state"))?;
    let program = format!("{folder}/chassis");
    std::fs::write(&program, chassis_program(host, lab_port))?;
    std::fs::set_permissions(&program, std::fs::Permissions::from_mode(0o755))?;
    let auths = ["callback", "user", "operator", "admin"]
        .map(|level| format!("  allowed_auths_{level} none md2 md5 straight\n"))
        .concat();
    // Without a GUID `ipmi_sim` refuses every IPMI 2.0 session.
    let settings = format!(
        "name \"{host}\"\n\
         set_working_mc 0x20\n \
         startlan 1\n  addr {address} {port}\n  priv_limit admin\n{auths}  \
         guid be1a00000000000000000000000{port:05}\n endlan\n \
         chassis_control \"{program}\"\n \
         user 1 true \"\" \"\" user 10 none md2 md5 straight\n \
         user 2 true \"{USER}\" \"{PASSWORD}\" admin 10 none md2 md5 straight\n"
    );
    std::fs::write(format!("{folder}/lan.conf"), settings)?;
    let commands = "mc_setbmc 0x20\nmc_add 0x20 0 no-device-sdrs 0x23 9 8 0x9f 0x1291 0xf02\nmc_enable 0x20\n";
    std::fs::write(format!("{folder}/commands"), commands)?;
    Ok(folder)
}

/// `ipmi_sim` adds the request to its arguments: `get power`.
fn chassis_program(host: &str, lab_port: u16) -> String {
    format!(
        "#!/bin/bash\n\
         exec 9<>/dev/tcp/127.0.0.1/{lab_port} || exit 1\n\
         echo \"{host} $*\" >&9\n\
         IFS= read -r -t 20 answer <&9 || exit 1\n\
         case $answer in\n\
           error*) echo \"$answer\" >&2; exit 1 ;;\n\
           ok | postponed) ;;\n\
           *) echo \"$answer\" ;;\n\
         esac\n"
    )
}
