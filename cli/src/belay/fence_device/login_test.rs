//! Tries a new or changed fence device once, before the cluster gets it.
//!
//! With a wrong password, its hosts cannot be fenced, and each check of the device brings its account closer to being
//! locked. A script may change the password in the cluster before it does on the device, so scripts must ask for the test.

use crate::shared::config::change::{ActiveConfig, Approval};
use crate::shared::config::fence_agents::{self, STATUS_WITHIN};
use crate::shared::config::findings::cluster_of;
use crate::shared::console::{Console, Failure};
use belay_config::edit::Edit;
use belay_config::model::FenceEffect;
use clap::Args;
use std::io::IsTerminal;
use std::path::Path;

#[derive(Clone, Copy, Debug, Args)]
pub(in crate::belay) struct LoginTest {
    /// Change nothing if a power switch or BMC does not answer with the new settings. This is the default at a terminal, without --yes
    #[arg(long)]
    test: bool,
}

impl LoginTest {
    /// Fails if the test applies, and the device `name` does not answer with the settings that these edits give it.
    pub(super) fn run(
        self,
        socket: &Path,
        name: &str,
        edits: &[Edit],
        approval: Approval,
        console: &mut Console,
    ) -> Result<(), Failure> {
        let is_attended = !approval.yes && !approval.dry_run && console.terminal && std::io::stdin().is_terminal();
        if !self.test && !is_attended {
            return Ok(());
        }
        // The change itself reports a text with errors.
        let Ok(new) = cluster_of(&ActiveConfig::ask(socket)?.edited(edits)?.text) else { return Ok(()) };
        let Some(device) = new.fence_devices.get(name) else { return Ok(()) };
        let uses = new
            .nodes
            .values()
            .flat_map(|host| host.methods.iter().flat_map(|method| &method.devices).map(move |used| (host, used)));
        let first_use = uses.into_iter().find(|(_, used)| used.fence_device == name);
        let is_agent = device.agent.starts_with("fence_") && !device.agent.contains('/');
        let tells_power = is_agent && device.effect() == FenceEffect::Power && device.known().has_status;
        let (Some((host, used)), true) = (first_use, tells_power) else {
            console.print_error(&format!("warning: {name} is not tested, because it reports the power of no host"));
            return Ok(());
        };
        console.print_now(&format!("Asking {name} about {}.\n", host.name))?;
        fence_agents::power(device, used, &host.name, STATUS_WITHIN).map(drop).map_err(|cause| {
            let anyway = if self.test { "leave out --test and add --yes" } else { "add --yes" };
            Failure::of(format!(
                "nothing was changed, because {name} does not answer with these settings: {cause}\n\
                 Change a password on the device first. To store the settings anyway, {anyway}"
            ))
        })
    }
}
