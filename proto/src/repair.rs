//! The allowlist of repairs that `belay doctor --fix` can carry out.
//!
//! A [finding](crate::check::Finding) names its [`Repair`], and also has it as a shell command, which administrators can
//! copy. Belay never runs that text, only the steps of the repair.

use crate::check::NAME;
use crate::text::word;
use serde::{Deserialize, Serialize};

/// A repair that stops nothing, deletes nothing and opens no port.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(tag = "kind", content = "name", rename_all = "snake_case")]
pub enum Repair {
    /// Synchronises the clock.
    Clock,
    /// Starts the socket of the resource agent.
    ResourceAgent,
    /// Lets libvirt load Belay's hook. libvirt looks for its first hook only when it starts or reloads.
    LoadHook,
    /// Creates the link to the hook, and then lets libvirt load it.
    InstallHook,
    /// Lets logind ignore the power button.
    PowerButton,
    /// Keeps `needrestart` from restarting corosync. `make install` writes the same file.
    Needrestart,
    /// Turns the autostart of a VM off.
    Autostart,
    /// Starts this network of libvirt, now and at each boot.
    Network(String),
    /// Lets this active network of libvirt start at each boot.
    NetworkAtBoot(String),
    /// The same for an active storage pool.
    PoolAtBoot(String),
}

/// A step of a repair. The repair is aborted at the first step that fails.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Runs these programs, each with its arguments, until one succeeds.
    Run(Vec<Vec<String>>),
    /// Writes a file.
    Write {
        /// Its path.
        path: &'static str,
        /// Its contents.
        text: &'static str,
    },
}

const LOAD_HOOK: &str = "systemctl reload libvirtd || systemctl reload virtqemud";
const HOOKS: &str = "mkdir -p /etc/libvirt/hooks/qemu.d";
const LINK_HOOK: &str = "ln -sfn /usr/sbin/belay-libvirt-hook /etc/libvirt/hooks/qemu.d/belay";
const LOGIND: &str = "mkdir -p /etc/systemd/logind.conf.d";
const LOGIND_FILE: &str = "/etc/systemd/logind.conf.d/power-button.conf";
const LOGIND_TEXT: &str = "[Login]\nHandlePowerKey=ignore\n";
const RELOAD_LOGIND: &str = "systemctl kill --signal=HUP systemd-logind";
const NEEDRESTART_FILE: &str = "/etc/needrestart/conf.d/belay.conf";
const NEEDRESTART_TEXT: &str = "$nrconf{override_rc}{qr(^corosync)} = 0;\n";

impl Repair {
    /// The command for a shell. [`NAME`] stands for the VM.
    #[must_use]
    pub fn command(&self) -> String {
        match self {
            Self::Clock => "timedatectl set-ntp true".to_owned(),
            Self::ResourceAgent => "systemctl start belay-resources.socket".to_owned(),
            Self::LoadHook => LOAD_HOOK.to_owned(),
            Self::InstallHook => format!("{HOOKS} && {LINK_HOOK} && {{ {LOAD_HOOK}; }}"),
            Self::PowerButton => {
                format!("{LOGIND} && printf '{}' > {LOGIND_FILE} && {RELOAD_LOGIND}", LOGIND_TEXT.escape_default())
            }
            Self::Needrestart => format!("echo '{}' > {NEEDRESTART_FILE}", NEEDRESTART_TEXT.trim_end()),
            Self::Autostart => format!("virsh autostart --disable --domain={NAME}"),
            Self::Network(name) => start(NETWORK, name),
            Self::NetworkAtBoot(name) => format!("virsh net-autostart --network={}", typed(name)),
            Self::PoolAtBoot(name) => format!("virsh pool-autostart --pool={}", typed(name)),
        }
    }

    /// What the command does. Only [`Self::Autostart`] needs the VM.
    #[must_use]
    pub fn steps(&self, vm: &str) -> Vec<Step> {
        // Only constants are split into words.
        let words = |constant: &str| Vec::from_iter(constant.split(' ').map(str::to_owned));
        let run = |constant: &str| Step::Run(constant.split(" || ").map(words).collect());
        let with = |constant: &str, last: String| Step::Run(vec![[words(constant), vec![last]].concat()]);
        match self {
            Self::Clock | Self::ResourceAgent | Self::LoadHook => vec![run(&self.command())],
            Self::InstallHook => vec![run(HOOKS), run(LINK_HOOK), run(LOAD_HOOK)],
            Self::PowerButton => {
                vec![run(LOGIND), Step::Write { path: LOGIND_FILE, text: LOGIND_TEXT }, run(RELOAD_LOGIND)]
            }
            Self::Needrestart => vec![Step::Write { path: NEEDRESTART_FILE, text: NEEDRESTART_TEXT }],
            Self::Autostart => vec![with("virsh autostart --disable", format!("--domain={vm}"))],
            Self::NetworkAtBoot(name) => vec![with("virsh net-autostart", format!("--network={name}"))],
            Self::PoolAtBoot(name) => vec![with("virsh pool-autostart", format!("--pool={name}"))],
            Self::Network(name) => {
                ["virsh net-start", "virsh net-autostart"].map(|verb| with(verb, format!("--network={name}"))).into()
            }
        }
    }
}

/// The prefix of virsh's commands for a kind of object, and their option for its name. As a positional argument, a name
/// could be mistaken for an option.
type Kind = (&'static str, &'static str);
const NETWORK: Kind = ("net", "--network");
const POOL: Kind = ("pool", "--pool");

fn start((kind, option): Kind, name: &str) -> String {
    let name = typed(name);
    format!("virsh {kind}-start {option}={name} && virsh {kind}-autostart {option}={name}")
}

/// Quotes a name for the shell, and escapes any [`NAME`] in it.
///
/// The placeholder is replaced even inside quotes, where the quotes around the VM's name would close them.
fn typed(name: &str) -> String {
    word(name).replace(NAME, NOT_NAME)
}

/// Inside single quotes, a shell reads this as the literal text of [`NAME`], but it does not match the placeholder.
const NOT_NAME: &str = "{''name}";

/// The command that starts a storage pool of libvirt. It may mount something, so it is not a [`Repair`].
#[must_use]
pub fn start_pool(name: &str) -> String {
    start(POOL, name)
}

crate::since! {
    enum Repair {
        V0_6: Clock, ResourceAgent, LoadHook, InstallHook, PowerButton, Needrestart, Autostart, Network(name),
            NetworkAtBoot(name), PoolAtBoot(name);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    const NAMES: [&str; 9] = [
        "lan",
        "VM Network",
        "--help",
        "a;false",
        "it's $(false)",
        "{name}",
        "{''name}",
        "ü && virsh net-autostart ü",
        "'",
    ];

    /// The calls that a shell makes for a command, with a bar between their words.
    fn calls(command: &str) -> String {
        let script = format!("virsh() {{ (IFS='|'; printf '%s\\n' \"virsh|$*\"); }}; {command}");
        String::from_utf8(Command::new("sh").args(["-c", &script]).output().unwrap().stdout).unwrap()
    }

    #[test]
    fn a_shell_and_the_steps_make_the_same_calls_for_any_name() {
        for name in NAMES {
            let repair = Repair::Network(name.to_owned());
            let command = repair.command();
            let call = |verb| ["virsh", verb, &format!("--network={name}")].map(str::to_owned).to_vec();
            let wanted = ["net-start", "net-autostart"].map(call);
            assert_eq!(calls(&command.replace(NAME, "'a vm'")), wanted.clone().map(|it| it.join("|") + "\n").concat());
            assert_eq!(repair.steps(""), wanted.map(|words| Step::Run(vec![words])));
            for repair in [Repair::NetworkAtBoot(name.to_owned()), Repair::PoolAtBoot(name.to_owned())] {
                let words = calls(&repair.command()).trim_end().split('|').map(str::to_owned).collect();
                assert_eq!(repair.steps(""), [Step::Run(vec![words])]);
            }
        }
    }
}
