//! The two builds that are compared.

use anyhow::{Result, ensure};
use belay_lab::released;
use std::path::PathBuf;

/// Optimised programs of Belay.
#[derive(Clone, Debug)]
pub struct Build {
    /// The heading of its column.
    pub name: &'static str,
    /// The folder with `belayd`, `belay` and the agents.
    pub programs: PathBuf,
    /// The name under which the lab finds its packages.
    pub in_lab: &'static str,
}

impl Build {
    /// The last release.
    ///
    /// # Errors
    /// When it has not been built.
    pub fn released() -> Result<Self> {
        let programs = released::file(released::OPTIMISED)?;
        Ok(Self { name: released::version(), programs, in_lab: released::OPTIMISED })
    }

    /// The programs that were built together with this one.
    ///
    /// # Errors
    /// When they were not built.
    pub fn new() -> Result<Self> {
        let programs = belay_demo::layout::built_programs()?;
        for program in ["belayd", "belay"].map(|name| programs.join(name)) {
            ensure!(program.is_file(), "{} is missing: `make bench` builds it first", program.display());
        }
        Ok(Self { name: "this build", programs, in_lab: "release" })
    }
}
