//! Starts that cannot succeed.

use super::stage::{DEPENDANT, SHOP, Stage, clears, must, raises, refused};
use anyhow::{Result, ensure};
use belay_lab::guest::SHARED;
use belay_lab::{device, expect};

/// The last resource fails on each host, after all others have started.
pub(crate) fn fails(stage: &Stage) -> Result<()> {
    expect::boots(&[DEPENDANT]);
    let host = stage.owner()?;
    must(host, &format!("clusvcadm -d {SHOP} && touch {SHARED}/start-fails"))?;
    stage.comes_to(host, SHOP, "disabled")?;
    refused(host, &format!("clusvcadm -e {SHOP}"))?;
    stage.is_nowhere()?;
    let why = must(host, &format!("belay why {SHOP}"))?;
    ensure!(why.contains("script:gate") && why.contains("the gate is closed"), "{why}");
    must(host, &format!("rm {SHARED}/start-fails && clusvcadm -e {SHOP}")).map(drop)
}

/// The mount is on another host than the start, and in another folder.
pub(crate) fn mounted_by_hand(stage: &Stage) -> Result<()> {
    expect::boots(&[DEPENDANT]);
    let host = stage.owner()?;
    let other = stage.next(host);
    must(host, &format!("clusvcadm -s {SHOP}"))?;
    must(other, &format!("mkdir /run/by-hand && mount {} /run/by-hand", device::PATH))?;
    let text = raises(host, "resource-unmanaged")?;
    ensure!(text.contains("/run/by-hand") && text.contains(&other.name), "{text}");
    let said = refused(host, &format!("clusvcadm -e {SHOP} -m {0} || belay enable {SHOP} --to {0}", host.name))?;
    ensure!(said.contains("/run/by-hand"), "{said}");
    let traces = stage.traces()?;
    ensure!(traces == [vec![other.name.clone()], vec![]], "these have the mount and the address: {traces:?}");

    must(other, "umount /run/by-hand")?;
    clears(host, "resource-unmanaged")?;
    must(host, &format!("clusvcadm -e {SHOP}")).map(drop)
}
