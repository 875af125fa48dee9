//! Generates `docs/reference/exit-statuses.md` from the result codes of requests, and checks the help texts against it.

use crate::belay;
use crate::shared::request::TIMEOUT_STATUS;
use crate::shared::simulation::NO_PLACE_STATUS;
use belay_proto::Code;
use clap::Command;
use std::collections::BTreeMap;
use std::fmt::Write;

const INTRODUCTION: &str = "\
# Exit statuses

All `belay` commands use these exit statuses, with or without `--json`. Those from 237 up are the same as in
`clusvcadm`. The column `code` has the value of the field `code` in a JSON [`Verdict`](json.md).

| status | `code` | meaning |
|---|---|---|
";

const EXCEPTIONS: &str = "
`belay backup` and the commands that edit the configuration exit with 1 instead of 238, 244 or 252.

`belay status --monitor` uses the exit statuses of monitoring plugins: 0 OK, 1 warning, 2 critical or no daemon, and 3
unknown. Without that option, `belay status` exits with 0 whenever the daemon responds. The
[Cluster Suite's commands](../how-to/from-cluster-suite.md) keep their own exit statuses.
";

const OWN: [(u8, &str); 4] = [
    (
        1,
        "an error: the daemon does not respond, a file or a setting is invalid, or you did not confirm a question. \
         `config diff` and `vm diff` also exit with 1 if there are differences",
    ),
    (2, "the command line is invalid"),
    (NO_PLACE_STATUS, "a check, a test or a simulation has found a problem"),
    (TIMEOUT_STATUS, "no result within `--wait` or `--timeout`. The request is not cancelled"),
];

fn meaning(code: Code) -> &'static str {
    match code {
        Code::Success | Code::Running => "success, or there was nothing to do",
        Code::Warning => "partial success, for example when VMs remain on a host in maintenance",
        Code::Permission => "permission denied",
        Code::RunningOnOriginal => "the move failed, and the VM or service is running on its original host",
        Code::Domain => "no host can run the VM or service",
        Code::Fencing => "a host must be fenced first",
        Code::NoNode => "the host does not exist or is offline, or no host can take the VM",
        Code::Frozen => "the VM or service is frozen",
        Code::Quorum => "this host has no quorum",
        Code::Invalid => "not possible in the current state, or the cluster rejected the configuration",
        Code::Depend => "a placement rule, a dependency or a lack of capacity prevents the operation",
        Code::Again => "a temporary failure, for example because of a concurrent change; try again",
        Code::Deadlock => "the VM or service is being relocated",
        Code::NoService => "there is no such VM or service",
        Code::Aborted => "the operation failed, and the VM or service is now `failed`",
        Code::Failure => "the operation failed",
    }
}

/// The codes and the meaning of each status.
fn table() -> BTreeMap<u8, (String, &'static str)> {
    let mut table: BTreeMap<_, _> = OWN.map(|(status, text)| (status, (String::new(), text))).into();
    for code in Code::ALL {
        let (names, _) = table.entry(code.exit_status()).or_insert((String::new(), meaning(code)));
        let _ = write!(names, "{} ", serde_json::to_string(&code).unwrap().replace('"', "`"));
    }
    table
}

#[test]
fn the_generated_page_of_exit_statuses_has_each_result() {
    let mut page = INTRODUCTION.to_owned();
    for (status, (codes, meaning)) in table() {
        let _ = writeln!(page, "| {status} | {codes}| {meaning} |");
    }
    belay_tidy::generated_page("docs/reference/exit-statuses.md", &(page + EXCEPTIONS));
}

#[test]
fn the_table_has_each_status_that_a_help_text_names() {
    fn check(command: &Command) {
        let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
        let words = help.split("Exit status").skip(1).flat_map(str::split_whitespace);
        for status in words.filter_map(|word| word.parse::<u8>().ok()) {
            assert!(table().contains_key(&status), "{status} in the help of {command}");
        }
        command.get_subcommands().for_each(check);
    }
    check(&belay::command_line());
}
