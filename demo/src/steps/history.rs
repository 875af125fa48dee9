//! The last step: the cluster's own history.

use super::Demo;
use crate::shared_files::{GUIDE_VM, VMS};
use anyhow::{Result, bail};

pub(super) const ABOUT: &str = "clustat shows the hosts and where each VM runs. belay why shows the chain of causes \
    that brought a VM there.";

pub(super) fn explain(demo: &mut Demo) -> Result<()> {
    demo.show_success(1, &["clustat"])?;
    demo.show_success(1, &["belay", "why", &format!("vm:{GUIDE_VM}")])?;
    let seen = demo.sampler.seen();
    for vm in VMS {
        let copies = seen.running(vm).len();
        if copies != 1 {
            bail!("in the end {copies} copies of {vm} run");
        }
    }
    Ok(())
}
