//! Hosts without Belay, and a folder with the playbook and the inventory of the manual. Each run is searched for
//! secrets.

use anyhow::{Context, Result, ensure};
use belay_lab::cluster::{make_packages, pass_boot_id};
use belay_lab::disk::{self, put};
use belay_lab::host::COMMAND_LIMIT;
use belay_lab::{Guest, Lab, Watch, bmc, command, guest, lab};
use std::cell::Cell;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::process::{Command, Stdio};
use std::time::Duration;
use tempfile::TempDir;

/// The role comes from the package.
const SETTINGS: &str = "[defaults]
roles_path = usr/share/ansible/roles
private_key_file = key
host_key_checking = false
interpreter_python = /usr/bin/python3
internal_poll_interval = 0.01
[ssh_connection]
ssh_args = -F none -o UserKnownHostsFile=/dev/null -o ControlMaster=auto -o ControlPersist=30s
";

pub(super) struct Site {
    pub(super) lab: Lab,
    pub(super) watch: Watch,
    folder: TempDir,
    runs: Cell<usize>,
}

/// What `ansible-playbook` has printed.
pub(super) struct Run {
    pub(super) output: String,
    ok: bool,
}

impl Run {
    /// The hosts that a successful run reports as changed.
    pub(super) fn changed(&self) -> Result<Vec<&str>> {
        ensure!(self.ok, "the playbook failed; its output is in {}", lab::log_folder().display());
        let lines = self.recap().filter(|line| !line.contains("changed=0"));
        Ok(lines.filter_map(|line| line.split(' ').next()).collect())
    }

    pub(super) fn fails_with(&self, cause: &str) -> bool {
        let messages = self.output.split_once("Say why the task has failed").unwrap_or_default().1;
        !self.ok && messages.contains(cause)
    }

    fn recap(&self) -> impl Iterator<Item = &str> {
        self.output.lines().filter(|line| line.contains(": ok="))
    }
}

impl Site {
    pub(super) fn boot() -> Result<Self> {
        let system = crate::new_user::plain_system("host-trixie")?;
        let lab = Lab::create_with(system, &["node1", "node2", "node3", "node4"])?;
        lab.add_guest(Guest::new("web1"), 1)?;
        lab.add_guest(Guest::new("db1"), 2)?;
        let folder = tempfile::tempdir()?;
        let script = "ssh-keygen -q -t ed25519 -N '' -f key && cp \"$0\"/belay_*.deb . && \
                      dpkg-deb --fsys-tarfile belay_*.deb | tar -x ./usr/share/ansible && cat key.pub";
        let mut shell = Command::new("sh");
        shell.args(["-c", script]).arg(make_packages("debug")?).current_dir(&folder);
        let key = command::must(&mut shell, COMMAND_LIMIT)?;
        for host in lab.hosts() {
            let key = key.clone();
            lab.with_disk(&host.name, move |root| {
                pass_boot_id(root)?;
                put(root, "root/.ssh/authorized_keys", &key)?;
                disk::enable(root, "ssh.service", "multi-user.target")
            })?;
        }
        lab.power_on()?;
        for host in lab.hosts() {
            // The dependencies stay, since the lab reaches no mirror.
            host.must("dpkg --purge belay && rm -rf /etc/apt/sources.list*")?;
        }
        let site = Self { watch: Watch::start(&lab)?, lab, folder, runs: Cell::default() };
        site.write_files()?;
        Ok(site)
    }

    fn write_files(&self) -> Result<()> {
        let folder = self.folder.path();
        let page = fs::read_to_string(lab::repository().join("docs/how-to/ansible.md"))?;
        for name in ["site.yml", "inventory.yml"] {
            let (_, rest) = page.split_once(&format!("# {name}\n")).context(name)?;
            put(folder, name, &rest.split("```").next().unwrap_or_default().replace("192.0.2", disk::NETWORK))?;
        }
        for host in self.lab.hosts() {
            let (address, bmc, port) = (disk::address(host.number), lab::BMC_ADDRESS, bmc::port(host.number));
            let text = format!("ansible_host: {address}\nbelay_bmc_address: {bmc}\nbelay_bmc_port: {port}\n");
            put(folder, &format!("host_vars/{}.yml", host.name), &text)?;
        }
        let login = format!("belay_bmc_user: {}\nvault_bmc_password: {}\n", bmc::USER, bmc::PASSWORD);
        put(folder, "group_vars/belay.yml", &login)?;
        put(folder, "web1.xml", &self.lab.host("node1")?.must(&format!("cat {}/web1.xml", guest::SHARED))?)?;
        put(folder, "ansible.cfg", SETTINGS)
    }

    /// Replaces a text in the inventory.
    pub(super) fn edit(&self, old: &str, new: &str) -> Result<()> {
        let text = fs::read_to_string(self.folder.path().join("inventory.yml"))?;
        ensure!(text.contains(old), "the inventory has no {old}");
        put(self.folder.path(), "inventory.yml", &text.replace(old, new))
    }

    /// Runs the playbook with all the output that Ansible has.
    pub(super) fn play(&self, options: &str) -> Result<Run> {
        fs::create_dir_all(lab::log_folder())?;
        let log = lab::log_folder().join(format!("run-{}", self.runs.replace(self.runs.get() + 1)));
        let (file, folder) = (File::create(&log)?, self.folder.path());
        let mut command = Command::new("timeout");
        command.args("1200 ansible-playbook -i inventory.yml site.yml -vvvv --diff".split(' '));
        command.args(options.split_whitespace()).current_dir(folder);
        command.env_clear().env("PATH", "/usr/bin").env("LC_ALL", "C.UTF-8").env("HOME", folder);
        command.stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file);
        let (mut playbook, mut arguments) = (self.lab.spawn(command)?, BTreeSet::new());
        let status = loop {
            if let Some(status) = playbook.try_wait()? {
                break status;
            }
            arguments.extend(self.command_lines());
            std::thread::sleep(Duration::from_millis(250));
        };
        let run = Run { output: fs::read_to_string(log)?, ok: status.success() };
        eprintln!("# ansible-playbook {options}\n{}", Vec::from_iter(run.recap()).join("\n"));
        ensure!(!arguments.is_empty(), "the processes of the hosts cannot be seen");
        // The manual names this exception, which is that of fence_ipmilan.
        arguments.iter().filter(|line| !line.starts_with("/usr/bin/ipmitool")).try_for_each(|line| no_secret(line))?;
        no_secret(&run.output)?;
        ensure!(!run.output.contains("AnsiballZ_command"), "a command and its input were written to a disk");
        Ok(run)
    }

    fn command_lines(&self) -> impl Iterator<Item = String> {
        let leaders = self.lab.hosts().iter().filter_map(|host| host.leader().ok()?);
        let processes = leaders.flat_map(|leader| fs::read_dir(format!("/proc/{leader}/root/proc"))).flatten();
        processes.filter_map(|process| fs::read_to_string(process.ok()?.path().join("cmdline")).ok())
    }
}

/// Fails if the text has the password of the BMCs, or anything that looks like a code.
pub(super) fn no_secret(text: &str) -> Result<()> {
    let is_code = |word: &str| word.split('-').map(str::len).eq([4, 4, 4]);
    let has_code = |line: &str| line.split(|c| !matches!(c, 'A'..='Z' | '0'..='9' | '-')).any(is_code);
    let found = text.lines().find(|line| line.contains(bmc::PASSWORD) || has_code(line));
    ensure!(found.is_none(), "a secret is visible: {found:?}");
    Ok(())
}
