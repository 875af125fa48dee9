//! The command lines of `belay init`, `invite`, `join`, `leave` and `renew`. The comments are also the `--help` texts.

use belay_proto::Span;
use clap::Args;
use std::path::PathBuf;

/// The TCP port on which `belay invite` waits.
pub(super) const PORT: u16 = 5409;

#[derive(Debug, Args)]
pub(in crate::belay) struct Init {
    /// The cluster's name [default: the host's domain, or cluster]
    #[arg(long, value_name = "NAME")]
    pub(super) cluster: Option<String>,
    #[command(flatten)]
    pub(super) host: HostArgs,
}

#[derive(Debug, Args)]
pub(in crate::belay) struct Join {
    /// A member of the cluster, on which belay init or belay invite shows a code
    pub(super) member: String,
    /// The code. All users of this host can see it here, so leave this out: the command reads it from $BELAY_CODE, the
    /// terminal or standard input
    #[arg(long)]
    pub(super) code: Option<String>,
    /// The port of belay invite
    #[arg(long, value_name = "PORT", default_value_t = PORT)]
    pub(super) port: u16,
    #[command(flatten)]
    pub(super) host: HostArgs,
}

/// What the cluster must know of a host.
#[derive(Debug, Default, Args)]
pub(super) struct HostArgs {
    /// This host's address for the other hosts [default: the one with which it reaches them]
    #[arg(long, value_name = "IP")]
    pub(super) address: Option<String>,
    /// The address of its BMC, through which the others switch it off when it is lost
    #[arg(long, value_name = "IP[:PORT]")]
    pub(super) bmc: Option<String>,
    /// The BMC's user
    #[arg(long, value_name = "NAME", requires = "bmc")]
    pub(super) bmc_user: Option<String>,
    /// A file with the BMC's password
    #[arg(long, value_name = "FILE", requires = "bmc")]
    pub(super) bmc_password_file: Option<PathBuf>,
    /// The host has no BMC
    #[arg(long, conflicts_with = "bmc")]
    pub(super) no_bmc: bool,
    /// Ask nothing: take the defaults
    #[arg(long, short)]
    pub(super) yes: bool,
}

#[derive(Debug, Args)]
pub(in crate::belay) struct Invite {
    /// How long each code is valid, at most 1h
    #[arg(long = "for", value_name = "SPAN", default_value = "10m")]
    pub(super) span: Span,
    /// The TCP port to wait on
    #[arg(long, value_name = "PORT", default_value_t = PORT)]
    pub(super) port: u16,
    /// End after this number of hosts
    #[arg(long, value_name = "HOSTS")]
    pub(super) hosts: Option<usize>,
}

#[derive(Debug, Args)]
pub(in crate::belay) struct Leave {
    /// Do not ask for confirmation
    #[arg(long, short)]
    pub(super) yes: bool,
    /// Wait at most this long until the VMs have left this host
    #[arg(long, value_name = "SPAN", default_value = "30m")]
    pub(super) wait: Span,
}

#[derive(Debug, Args)]
pub(in crate::belay) struct Renew {
    /// Do not ask for confirmation
    #[arg(long, short)]
    pub(super) yes: bool,
    /// For belay-renew.service: do the part of this host
    #[arg(long, hide = true)]
    pub(super) this_host: bool,
}
