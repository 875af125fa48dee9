//! Runs the commands whose output the manual shows, and checks that the output still looks like that.
//!
//! An example is a `console` block in which a line `# belay …` is followed by output. A page may leave lines out, and
//! marks that with `…`. Times, sizes and the choice of hosts differ from run to run, so words with digits are ignored.

use anyhow::{Result, ensure};
use belay_lab::cluster::Cluster;
use belay_lab::suite::Suite;
use belay_lab::{Guest, Host, expect, lab, until};
use libtest_mimic::Trial;
use std::fs;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(180);

pub(crate) fn tests() -> Vec<Trial> {
    let boot = || {
        let hosts = [("node1", "reboot"), ("node2", "reboot"), ("node3", "reboot")];
        Cluster::boot(&hosts, &["web1", "web2", "db1"].map(Guest::new))
    };
    Suite::new("manual", boot).scene("the examples show what the commands print", examples).tests()
}

fn examples(cluster: &Cluster) -> Result<()> {
    let hosts: Vec<&Host> = cluster.lab.hosts().iter().collect();
    let (first, second) = (hosts[0], hosts[1]);
    cluster.settled(&hosts, PATIENCE)?;
    let mut session = Session { host: first, outputs: Vec::new() };
    first.must("belay fence-device fallback none --yes")?;
    for (vm, host) in [("web1", first), ("db1", first), ("web2", hosts[2])] {
        if cluster.host_of(vm)?.name != host.name {
            first.must(&format!("belay migrate {vm} --to {}", host.name))?;
        }
    }

    session.run("belay migrate web1 --to node2")?;
    session.run("belay vm show web1")?;
    session.run("belay vm check")?;
    session.run("belay check --survives 1")?;
    session.run("belay vm set web2 max_restarts=3 --yes")?;
    session.run("belay backup /var/backups/alpha.belay")?;
    session.run("belay patch --dry-run")?;
    session.run("belay disable web2")?;
    session.run("belay start web2")?;
    // It returns with the default `migration_uri`, and the hosts have no keys for SSH.
    expect::alarms(&["migration-broken"]);
    first.must("belay vm remove db1 --yes")?;
    session.run("belay vm add db1 --yes")?;
    session.run("belay maintenance node2 --reason 'new memory'")?;
    session.run("belay maintenance node2 --off --wait 30m")?;
    expect::boots(&["web2"]);
    session.run("belay fence test node3 --yes")?;
    cluster.settled(&hosts, PATIENCE)?;
    session.run("belay status")?;

    second.power_cut()?;
    let elsewhere = || cluster.watch.running("web1").filter(|copy| copy.host != second.name);
    until("web1 runs elsewhere", PATIENCE, elsewhere)?;
    cluster.settled(&[first, hosts[2]], PATIENCE)?;
    session.run("belay why web1")?;
    session.run("belay events --failovers")?;
    session.compare_with_manual()
}

/// An administrator's shell on one host, which remembers what each command has printed.
struct Session<'a> {
    host: &'a Host,
    outputs: Vec<(&'static str, String)>,
}

impl Session<'_> {
    fn run(&mut self, command: &'static str) -> Result<()> {
        let output = self.host.run_within(&format!("{command} 2>&1"), 2 * PATIENCE)?.stdout;
        eprint!("# {command}\n{output}");
        self.outputs.push((command, output));
        Ok(())
    }

    fn compare_with_manual(&self) -> Result<()> {
        let examples = examples_of_manual()?;
        let mut outdated = Vec::new();
        for Example { page, command, lines } in &examples {
            let Some((_, output)) = self.outputs.iter().find(|(ran, _)| ran == command) else {
                outdated.push(format!("{page}: this scene does not run `{command}`"));
                continue;
            };
            let is_printed = |line: &&String| output.lines().any(|printed| shape(printed) == shape(line));
            let missing = lines.iter().filter(|line| line.trim() != "…" && !is_printed(line));
            outdated.extend(missing.map(|line| format!("{page}: `{command}` does not print: {line}")));
        }
        let unused = self.outputs.iter().filter(|(ran, _)| !examples.iter().any(|it| it.command == *ran));
        outdated.extend(unused.map(|(ran, _)| format!("no page shows the output of `{ran}`")));
        ensure!(outdated.is_empty(), "{}", outdated.join("\n"));
        Ok(())
    }
}

/// A command in the manual, and the output that the page shows for it.
struct Example {
    page: String,
    command: String,
    lines: Vec<String>,
}

fn examples_of_manual() -> Result<Vec<Example>> {
    let mut examples = Vec::new();
    let mut entries = Vec::new();
    for folder in ["guide", "how-to", "reference"] {
        entries.extend(fs::read_dir(lab::repository().join("docs").join(folder))?);
    }
    for entry in entries {
        let path = entry?.path();
        if path.extension().is_none_or(|extension| extension != "md") {
            continue;
        }
        let text = fs::read_to_string(&path)?;
        let blocks = text.split("```console").skip(1).filter_map(|rest| rest.split("```").next());
        for transcript in blocks.flat_map(|block| block.split("\n# ")).filter(|it| it.starts_with("belay ")) {
            let mut lines = transcript.lines().filter(|line| !line.is_empty()).map(str::to_owned);
            let command = lines.next().unwrap_or_default();
            examples.push(Example { page: path.display().to_string(), command, lines: lines.collect() });
        }
    }
    examples.retain(|example| !example.lines.is_empty());
    Ok(examples)
}

/// The words of a line that are the same in every run: all but those with digits, and the units that follow them.
fn shape(line: &str) -> Vec<&str> {
    let is_unit = |word: &str| ["ms", "s", "B", "KiB", "MiB", "GiB"].contains(&word);
    let words = line.split(|character: char| character.is_whitespace() || "(),;".contains(character));
    words.filter(|word| !word.is_empty() && !word.contains(|it: char| it.is_ascii_digit()) && !is_unit(word)).collect()
}
