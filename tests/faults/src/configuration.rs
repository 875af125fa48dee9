//! The `cluster.conf` of a test, and fence agents that fail as a script says.

use anyhow::Result;
use belay_demo::layout::Run;
use std::fmt::Write as _;
use std::fs;
use std::os::unix::fs::PermissionsExt;

/// The stop timeout in seconds. The tests' guests never shut down, so each stop takes this long.
pub const STOP_SECONDS: u32 = 1;

/// The content of a `cluster.conf`.
#[derive(Clone, Debug)]
pub struct Configuration {
    /// `config_version`.
    pub version: u32,
    /// The fence agent of every host.
    pub agent: String,
    /// The hosts have no fence methods, only their watchdogs.
    pub only_watchdogs: bool,
    /// The test waits until the ring has removed a silent host, so the ring needs a short token.
    pub silences_hosts: bool,
    /// The votes of the three hosts.
    pub votes: [u32; 3],
    /// Each VM's name and its further attributes.
    pub vms: Vec<(String, String)>,
}

impl Configuration {
    /// A configuration with these VMs and their definitions on the shared storage.
    #[must_use]
    pub fn of(vms: &[&str]) -> Self {
        let vms = vms.iter().map(|vm| ((*vm).to_owned(), String::new())).collect();
        Self {
            version: 1,
            agent: "fence_belay_demo".to_owned(),
            only_watchdogs: false,
            silences_hosts: false,
            votes: [1; 3],
            vms,
        }
    }

    /// Adds a VM with these attributes as XML.
    #[must_use]
    pub fn with(mut self, vm: &str, attributes: &str) -> Self {
        self.vms.push((vm.to_owned(), attributes.to_owned()));
        self
    }

    /// The file's text.
    #[must_use]
    pub fn text(&self, run: &Run) -> String {
        let mut text =
            format!("<?xml version=\"1.0\"?>\n<cluster name=\"faults\" config_version=\"{}\">\n", self.version);
        // A host must not be fenced because the test is slow to start its daemon again.
        text += "  <fence_daemon daemon_grace=\"5m\"/>\n  <clusternodes>\n";
        for (host, votes) in run.hosts().iter().zip(self.votes) {
            let _ = writeln!(
                text,
                "    <clusternode name=\"{name}\" nodeid=\"{id}\" votes=\"{votes}\"><fence><method name=\"power\">\
                 <device name=\"switch\" port=\"{name}\"/></method></fence></clusternode>",
                name = host.name,
                id = host.id
            );
        }
        let _ = writeln!(
            text,
            "  </clusternodes>\n  <fencedevices>\n    <fencedevice name=\"switch\" agent=\"{}\" state_dir=\"{}\"/>\n  \
             </fencedevices>\n  <rm>",
            self.agent,
            run.dir.display()
        );
        for (vm, attributes) in &self.vms {
            let place = if attributes.contains("path=") || attributes.contains("xmlfile=") {
                String::new()
            } else {
                format!(" path=\"{}\"", run.definitions().display())
            };
            let _ = writeln!(
                text,
                "    <vm name=\"{vm}\"{place} {attributes}><action name=\"stop\" timeout=\"{STOP_SECONDS}\"/></vm>"
            );
        }
        if self.only_watchdogs {
            text = text.replace("<fence>", "<!--").replace("</fence>", "-->");
        }
        text + "  </rm>\n</cluster>\n"
    }
}

/// Installs a fence agent on every host. `body` is a shell script that runs when the agent has to switch a host off.
/// `$n` is the number of that call, from 1, and `fenced` calls the real agent. The real agent handles all other calls.
///
/// # Errors
/// When the file cannot be written.
pub fn fence_script(run: &Run, name: &str, body: &str) -> Result<()> {
    let file = run.bin().join(name);
    let calls = run.dir.join(name);
    fs::create_dir_all(&calls)?;
    // `mkdir` counts the calls, since only one of two agents can create a directory.
    let text = format!(
        "#!/bin/bash\ncd {calls}\ninput=$(cat)\nfenced() {{ {bin}/fence_belay_demo <<<\"$input\"; }}\n\
         grep -qxE 'action=(metadata|on|status)' <<<\"$input\" && {{ fenced; exit; }}\n\
         n=1; until mkdir $n 2>/dev/null; do n=$((n + 1)); done\n{body}\n",
        calls = calls.display(),
        bin = run.bin().display()
    );
    fs::write(&file, text)?;
    fs::set_permissions(&file, fs::Permissions::from_mode(0o755))?;
    Ok(())
}
