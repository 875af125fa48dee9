//! What happens to a service, and for how long its client gets no answer. All times come from the client.

mod site;

use crate::document::{self, Unit};
use crate::machine;
use crate::measurements::Manager;
use anyhow::{Context, Result, ensure};
use belay_lab::shop::Program;
use site::{Column, PATIENCE, POLL, Site};
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Instant;

/// When a program is killed after its service has come to rest, in monitor intervals. They spread evenly over one.
const MOMENTS: [f64; 3] = [1.0 / 6.0, 3.0 / 6.0, 5.0 / 6.0];
const MOVES: usize = 3;
const POWER_CUTS: usize = 2;

const PACKAGES: &[&str] = &["pacemaker", "resource-agents", "corosync", "nginx", "postgresql"];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    NginxKilled,
    PostgresKilled,
    Move,
    PowerCut,
}

const ROWS: [(Event, &str); 4] = [
    (Event::NginxKilled, "nginx is killed"),
    (Event::PostgresKilled, "PostgreSQL is killed"),
    (Event::PowerCut, "the host loses power"),
    (Event::Move, "an administrator moves the service"),
];

#[derive(Default)]
struct Results {
    seconds: BTreeMap<(Column, Event), Vec<f64>>,
    /// The share of the machine's CPUs that was in use before each kind of event.
    busy: Vec<f64>,
    writes: usize,
}

/// Measures each column with this build of Belay, and returns the section of the page.
pub(crate) fn measure(build: &'static str, only: Option<Manager>) -> Result<String> {
    let mut results = Results::default();
    for column in Column::ALL.into_iter().filter(|column| only.is_none_or(|only| only == column.manager())) {
        eprintln!("── a service with {column:?}");
        let site = Site::install(column, build)?;
        if let Err(error) = play(&site, &mut results) {
            site.lab.save_logs(&belay_lab::lab::log_folder())?;
            return Err(error.context("the journals of the hosts are in target/lab"));
        }
    }
    results.seconds.values_mut().chain([&mut results.busy]).for_each(|values| values.sort_by(f64::total_cmp));
    Ok(include_str!("section.md.in")
        .replace("@TABLE@", &table(&results))
        .replace("@WRITES@", &results.writes.to_string())
        .replace("@MACHINE@", &machine::description()?)
        .replace("@BUSY@", &document::range(&results.busy, &Unit::Percent))
        .replace("@VERSIONS@", &document::versions(PACKAGES)?))
}

fn play(site: &Site, results: &mut Results) -> Result<()> {
    site.start()?;
    let mut add = |event, programs: &[Program], start| {
        let gap = programs.iter().map(|program| site.client.gap(*program, start)).max().context("no program")?;
        eprintln!("   {event:?}: {:.2} s", gap.as_secs_f64());
        results.seconds.entry((site.column, event)).or_default().push(gap.as_secs_f64());
        site.holders.check().map(drop)
    };
    results.busy.push(machine::wait_until_calm()?);
    for _ in 0..MOVES {
        let (to, start) = (site.next(site.owner()?), Instant::now());
        site.move_to(to)?;
        ensure!(site.rests()?.name == to.name, "the service has not moved");
        add(Event::Move, &Program::ALL, start)?;
    }
    for moment in MOMENTS {
        for (event, program) in [(Event::NginxKilled, Program::Nginx), (Event::PostgresKilled, Program::Postgres)] {
            std::thread::sleep(POLL.mul_f64(moment));
            let (host, start) = (site.owner()?, Instant::now());
            program.kill(host)?;
            ensure!(site.rests()?.name == host.name, "the service has moved");
            add(event, &[program], start)?;
        }
    }
    for _ in 0..POWER_CUTS {
        results.busy.push(machine::wait_until_calm()?);
        let (host, start) = (site.owner()?, Instant::now());
        host.power_cut()?;
        site.client.is_served(PATIENCE)?;
        add(Event::PowerCut, &Program::ALL, start)?;
        host.power_on()?;
        site.rests()?;
    }
    results.writes += site.client.check(site.owner()?)?;
    Ok(())
}

fn table(results: &Results) -> String {
    let mut text = "| what | Belay, built in | Belay, same agents | Pacemaker | Pacemaker ÷ Belay, same agents |\n\
                    |---|---|---|---|---|\n"
        .to_owned();
    for (event, label) in ROWS {
        let values = Column::ALL.map(|column| results.seconds.get(&(column, event)).map_or(&[][..], Vec::as_slice));
        let cells = values.map(|values| document::range(values, &Unit::Seconds)).join(" | ");
        let [_, ours, theirs] = values;
        let _ = writeln!(text, "| {label} | {cells} | {} |", document::comparison(ours, theirs));
    }
    text
}
