//! Asks the OCF agents of a configuration for their parameters.

use super::fence_agents::{ANSWER, BYTES_MAX};
use belay_config::{Cluster, parameters_of_metadata};
use belay_proto::tree::Ocf;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::Instant;

/// The names of the parameters by the path of the agent. Agents that this host lacks, or that do not answer, are left out.
///
/// The file may come from another person. So only installed agents run, and they get none of its values.
pub(crate) fn ask(cluster: &Cluster) -> BTreeMap<String, BTreeSet<String>> {
    let agents = cluster.trees().flat_map(|(_, tree)| tree.ocf_agents());
    let paths: BTreeSet<String> = agents.filter(|ocf| ocf.has_plain_names()).map(Ocf::path).collect();
    let (sender, answers) = mpsc::channel();
    thread::spawn(move || {
        paths.into_iter().filter_map(|path| Some((parameters(&path)?, path))).try_for_each(|it| sender.send(it).ok())
    });
    let until = Instant::now() + ANSWER;
    let next = || answers.recv_timeout(until.saturating_duration_since(Instant::now())).ok();
    std::iter::from_fn(next).map(|(names, path)| (path, names)).collect()
}

fn parameters(path: &str) -> Option<BTreeSet<String>> {
    let mut command = Command::new(path);
    command.arg("meta-data").env_clear().env("OCF_ROOT", Ocf::ROOT).env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin");
    let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().ok()?;
    let mut text = String::new();
    let read = child.stdout.take()?.take(BYTES_MAX).read_to_string(&mut text);
    let _ = child.wait();
    read.ok().and_then(|_| parameters_of_metadata(&text))
}
