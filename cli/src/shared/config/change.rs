//! The pipeline through which commands change `cluster.conf`.
//!
//! 1. Validate the new text, also against the metadata of its fence agents and OCF agents (`check`).
//! 2. Print the diff against the active version.
//! 3. Run a what-if simulation on a copy of the cluster state, and print which services would start, stop or move.
//! 4. Ask for confirmation.
//! 5. Submit the text to the cluster.
//!
//! Concurrent changes are detected by optimistic locking. Each change names the version that it was based on
//! (`replaces`), and is refused if another version has become active in the meantime.

use super::difference::{Named, changed_lines, difference};
use super::findings::{self, cluster_of};
use super::versions::Versions;
use super::{corosync, exposure, fence_agents, host_file, ocf_agents, restarts, safeguards, secret_files};
use crate::shared::client::status_at;
use crate::shared::console::{Console, Failure, declines};
use crate::shared::daemon::connect_and_warn;
use crate::shared::request::submit_expecting;
use crate::shared::simulation::{self, Effects};
use belay_config::edit::{self, Edit};
use belay_config::{Cluster, Severity};
use belay_engine::node::too_large;
use belay_proto::control::Status;
use belay_proto::entry::ClusterRequest;
use belay_proto::text::word;
use belay_proto::{Code, DefinitionText, NodeId, ServiceName};
use clap::Args;
use serde_json::json;
use std::collections::BTreeMap;
use std::path::Path;

/// How often edits are tried. One of the competing commands wins each time, so this is enough for one on each host.
const ATTEMPTS: u32 = 64;

/// Whether to make a change.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct Approval {
    /// Do not ask for confirmation
    #[arg(long, short)]
    pub(crate) yes: bool,
    /// Show what would happen, without changing anything
    #[arg(long, conflicts_with = "yes")]
    pub(crate) dry_run: bool,
}

impl Approval {
    const GIVEN: Self = Self { yes: true, dry_run: false };
}

/// A new text for the configuration.
pub(crate) struct Change {
    /// Where the text comes from.
    pub(crate) name: String,
    pub(crate) text: String,
    /// The version on which the author based the text. The change is refused unless that version is still active.
    pub(crate) replaces: u64,
    /// The definitions of VMs that the change adds.
    pub(crate) definitions: Definitions,
    pub(crate) origin: Origin,
    /// The caller makes it anew if another change comes first.
    pub(crate) is_repeated: bool,
}

/// Where a new text comes from, which decides how strictly unknown elements and attributes are treated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// A whole file. Names that Belay does not know are only warnings, since it may come from the Cluster Suite.
    File,
    /// A template, in which each new unknown name is an error.
    Template,
    /// Settings on the command line. An unknown name is an error only if it resembles a known one.
    Settings,
    /// `belay vm add`. It is validated like `Settings`, but gets a shorter preview because the command has output of
    /// its own.
    NewVms,
}

/// Definitions of VMs, by VM.
pub(crate) type Definitions = BTreeMap<ServiceName, Definition>;

/// The libvirt definition of a VM, for the cluster to store.
#[derive(Clone)]
pub(crate) struct Definition {
    pub(crate) text: DefinitionText,
    /// The host on which the VM is already running, so that the simulation adopts it there instead of starting it.
    pub(crate) runs_on: Option<NodeId>,
}

impl Change {
    pub(crate) fn new(name: impl Into<String>, text: String, replaces: u64) -> Self {
        Self {
            name: name.into(),
            text,
            replaces,
            definitions: Definitions::new(),
            origin: Origin::File,
            is_repeated: false,
        }
    }
}

/// The active configuration, on which a change is based.
pub(crate) struct ActiveConfig {
    pub(crate) version: u64,
    pub(crate) text: String,
    /// Empty if the text has errors.
    pub(crate) cluster: Cluster,
}

impl ActiveConfig {
    pub(crate) fn ask(socket: &Path) -> Result<Self, Failure> {
        let (version, text) = Versions::new(socket).text_or_in_force(None)?;
        Ok(Self { version, cluster: cluster_of(&text).unwrap_or_default(), text })
    }

    pub(crate) fn edited(&self, edits: &[Edit]) -> Result<Change, Failure> {
        let text = edit::apply(&self.text, edits).map_err(Failure::of)?;
        Ok(Change { origin: Origin::Settings, ..Change::new("cluster.conf", text, self.version) })
    }
}

/// What became of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The text is now the active configuration.
    Applied,
    /// The text is identical to the active configuration.
    Unchanged,
    /// `--dry-run`: nothing was changed.
    Shown,
    /// The administrator said no.
    Declined,
    /// The text has errors.
    Invalid,
    /// Another change came first. Only [`until_first`] sees this.
    Overtaken,
}

impl Outcome {
    /// The exit status.
    pub(crate) fn status(self) -> u8 {
        match self {
            Self::Applied | Self::Unchanged | Self::Shown => 0,
            Self::Declined | Self::Invalid | Self::Overtaken => 1,
        }
    }
}

/// Sets the `--json` result to say that this version becomes active, or would without `--dry-run`.
pub(crate) fn changes_to(version: u64, effects: &Effects, console: &mut Console) {
    let Effects { moves, unprotected, .. } = effects;
    console.set_json_fields(json!({ "changed": true, "version": version, "moves": moves, "unprotected": unprotected }));
}

/// Sets the `--json` result to say that nothing has changed, and that this version stays active.
pub(crate) fn nothing_changes(version: u64, console: &mut Console) {
    console.set_json_fields(json!({ "changed": false, "version": version, "moves": [], "unprotected": [] }));
}

pub(crate) fn does_not_differ(name: &str, version: u64, console: &mut Console) -> Result<Outcome, Failure> {
    nothing_changes(version, console);
    console.print(&format!("{name} does not differ from version {version}, which is active: no change\n"))?;
    Ok(Outcome::Unchanged)
}

/// Validates a text and prints the findings. Returns its `config_version`, or `None` if it has errors.
///
/// `before` has the text that the change is based on, and the origin of the change. Warnings that already apply to that
/// text are not printed, so the administrator sees only what the change causes.
pub(crate) fn check(
    socket: &Path,
    name: &str,
    text: &str,
    before: Option<(&str, Origin)>,
    console: &mut Console,
) -> Result<Option<u64>, Failure> {
    let (before, origin) = before.unzip();
    let mut reading = belay_config::read(name, text);
    let agents = reading.cluster.as_ref().map(|cluster| fence_agents::ask(cluster)).unwrap_or_default();
    let ocf_agents = reading.cluster.as_ref().map(|cluster| ocf_agents::ask(cluster)).unwrap_or_default();
    reading.compare_with_agents(text, &agents);
    reading.compare_with_ocf_agents(text, &ocf_agents);
    // A file names no text that it is based on, but it replaces the active one all the same.
    let replaced = before.map(str::to_owned).or_else(|| Some(ActiveConfig::ask(socket).ok()?.text));
    let old = replaced.and_then(|text| belay_config::read(name, &text).cluster);
    reading.check_fencing(text, old.as_deref());
    findings::refuse_new_mistakes(&mut reading, socket);
    let known = before.map(|text| {
        let mut reading = belay_config::read(name, text);
        reading.compare_with_agents(text, &agents);
        reading.compare_with_ocf_agents(text, &ocf_agents);
        reading.check_fencing(text, old.as_deref());
        reading.diagnostics
    });
    let known = known.unwrap_or_default();
    match origin {
        Some(Origin::Template) => reading.refuse_new_unknown_names(&known),
        Some(Origin::Settings | Origin::NewVms) => reading.refuse_new_typing_errors(&known),
        Some(Origin::File) | None => {}
    }
    reading.diagnostics.retain(|finding| {
        finding.severity == Severity::Error || !known.iter().any(|known| known.message == finding.message)
    });
    findings::print_findings(&reading, console)?;
    let Some(cluster) = &reading.cluster else {
        if let Ok(version) = Versions::new(socket).in_force() {
            nothing_changes(version, console);
        }
        let errors = reading.of(Severity::Error).count();
        console.print_error(&format!("belay: {name} cannot be used: errors: {errors}. Nothing was changed"));
        return Ok(None);
    };
    for warning in exposure::definitions(cluster) {
        console.print(&format!("warning: {warning}\n"))?;
    }
    Ok(Some(cluster.version))
}

/// Validates a change and applies it. Prints all errors, but only those warnings that the change causes.
pub(crate) fn apply_change(
    socket: &Path,
    change: Change,
    approval: Approval,
    console: &mut Console,
) -> Result<Outcome, Failure> {
    let before = Versions::new(socket).text(change.replaces)?;
    match check(socket, &change.name, &change.text, Some((&before, change.origin)), console)? {
        Some(_) => apply_validated(socket, change, approval, console),
        None => Ok(Outcome::Invalid),
    }
}

/// Applies edits to the active configuration. `complete` can add to the change.
pub(crate) fn apply_edits(
    socket: &Path,
    edits: &[Edit],
    complete: impl Fn(Change) -> Change,
    approval: Approval,
    console: &mut Console,
) -> Result<Outcome, Failure> {
    apply_anew(socket, |active, _| active.edited(edits).map(&complete), approval, console)
}

/// Applies the change that `make` derives from the active configuration.
pub(crate) fn apply_anew(
    socket: &Path,
    mut make: impl FnMut(&ActiveConfig, &mut Console) -> Result<Change, Failure>,
    approval: Approval,
    console: &mut Console,
) -> Result<Outcome, Failure> {
    until_first(socket, approval, console, |active, is_repeated, console| {
        apply_change(socket, Change { is_repeated, ..make(active, console)? }, approval, console)
    })
}

/// Calls `attempt` with the active configuration, and with the value for [`Change::is_repeated`].
///
/// If another change comes first, `--yes` repeats the attempt on the new version, because the administrator has named
/// settings and not a whole text. Without it they have confirmed a preview that is out of date.
pub(crate) fn until_first(
    socket: &Path,
    approval: Approval,
    console: &mut Console,
    mut attempt: impl FnMut(&ActiveConfig, bool, &mut Console) -> Result<Outcome, Failure>,
) -> Result<Outcome, Failure> {
    let mut attempts = 1..ATTEMPTS;
    loop {
        match attempt(&ActiveConfig::ask(socket)?, approval.yes && attempts.next().is_some(), console)? {
            Outcome::Overtaken => console.print("Another change came first, so this one is made anew.\n")?,
            outcome => return Ok(outcome),
        }
    }
}

/// Previews and applies a change that has already been validated.
pub(crate) fn apply_validated(
    socket: &Path,
    change: Change,
    approval: Approval,
    console: &mut Console,
) -> Result<Outcome, Failure> {
    let Change { name, text, replaces, definitions, origin, is_repeated } = change;
    let (_, status) = connect_and_warn(socket, console)?;
    let present = status.config_version;
    if replaces != present && is_repeated {
        return Ok(Outcome::Overtaken);
    } else if replaces != present {
        let text = format!(
            "{name} was made for version {replaces}, and version {present} is active.\n\
             See what has changed since: belay config diff {replaces} {present}\n\
             Take these changes over if you want to keep them. Then set config_version to {}, and apply it again.",
            present + 1
        );
        return Err(Failure::with_status(Code::Again.exit_status(), text));
    }
    let versions = Versions::new(socket);
    let old = versions.text(present)?;
    if text == old {
        does_not_differ(&name, present, console)?;
        if let Some(edited) = versions.replaced_edit(present) {
            let edited = edited.display();
            console
                .print(&format!("An edited cluster.conf was replaced by this version, and is kept in {edited}\n"))?;
        }
        return Ok(Outcome::Unchanged);
    }
    let other_edit = host_file::cluster_conf(socket).ok().filter(|(_, edited)| *edited != old && *edited != text);
    let brief = (origin == Origin::NewVms).then(|| changed_lines(&old, &text, console.colour));
    let (version, text) = with_raised_version(text, present)?;
    let texts = definitions.iter().map(|(vm, definition)| (vm.clone(), definition.text.clone())).collect();
    let request = ClusterRequest::Configure { text: text.clone(), replaces, definitions: texts }.into();
    if let Some(reason) = too_large(&request) {
        return Err(Failure::of(format!("{reason}. Nothing was changed")));
    }
    corosync::refuse_change(&old, &text)?;
    let (before, after) = (format!("version {present}"), format!("version {version}"));
    console.print(&brief.unwrap_or_else(|| difference(Named(&before, &old), Named(&after, &text), console.colour)))?;
    console.print(&restarts::between(&old, &text))?;
    let effects = if status.quorate {
        preview_effects(socket, (&old, &text), &definitions, origin, console)?
    } else {
        Effects::default()
    };
    if let (Ok(old), Ok(new)) = (cluster_of(&old), cluster_of(&text)) {
        console.print(&safeguards::warnings(&old, &new, &status))?;
        // On standard error, so that `ccs_tool update` shows these too.
        safeguards::left_unprotected(&new, &status.members).iter().for_each(|warning| console.print_error(warning));
    }
    if let Some((file, _)) = other_edit {
        console
            .print_error(&format!("{} has other edits, which will be replaced: see belay config diff", file.display()));
    }
    if approval.dry_run {
        if origin == Origin::Template
            && let Some(why) = effects.refusal
        {
            return Err(Failure::with_status(Code::Invalid.exit_status(), format!("in a copy of the cluster, {why}")));
        }
        changes_to(version, &effects, console);
        return Ok(Outcome::Shown);
    }
    nothing_changes(present, console);
    if declines(approval.yes, &format!("\nApply version {version} on all hosts?"), console)? {
        return Ok(Outcome::Declined);
    }
    // `submit_expecting` opens a new connection. The daemon closes idle ones, and the administrator may have
    // read the preview for a long time.
    let (what, handled) = (format!("version {version} is not active"), is_repeated.then_some(Code::Again));
    if submit_expecting(socket, request, (&what, handled.as_slice()), None, console)?.code == Code::Again {
        return Ok(Outcome::Overtaken);
    }
    changes_to(version, &effects, console);
    let status = status_at(socket).unwrap_or(status);
    console.print(&format!("version {version} is active{}\n", hosts_with_version(&status)))?;
    Ok(Outcome::Applied)
}

/// Runs the what-if simulation for the change, and prints its effects.
fn preview_effects(
    socket: &Path,
    (old, new): (&str, &str),
    definitions: &Definitions,
    origin: Origin,
    console: &mut Console,
) -> Result<Effects, Failure> {
    let running = definitions.iter().filter_map(|(vm, definition)| Some((vm, definition.runs_on?)));
    let effects = simulation::configure(socket, (old, new), running, restarts::actions(old, new))?;
    if origin != Origin::NewVms || effects.refusal.is_some() {
        console.print_plain(&effects.events)?;
    }
    console.print_plain(&effects.summary)?;
    Ok(effects)
}

/// Raises the text's `config_version` above the active version, unless it is higher already. Returns the version and
/// the text.
fn with_raised_version(text: String, present: u64) -> Result<(u64, String), Failure> {
    let own = cluster_of(&text).map_or(0, |cluster| cluster.version);
    if own > present {
        return Ok((own, text));
    }
    let text = edit::apply(&text, &[Edit::Version(present + 1)]);
    text.map(|text| (present + 1, text)).map_err(Failure::of)
}

/// Names the hosts that use the new configuration now, and the offline hosts that will get it when they rejoin.
fn hosts_with_version(status: &Status) -> String {
    let names = |online: bool| {
        let members = status.members.iter().filter(|member| member.configured && member.online == online);
        members.map(|member| member.name.as_str()).collect::<Vec<_>>().join(", ")
    };
    match (names(true), names(false)) {
        (now, later) if later.is_empty() => format!(" on {now}"),
        (now, later) => format!(" on {now}; offline hosts get it when they join: {later}"),
    }
}

/// Validates the text of a whole file, and applies it.
pub(crate) fn apply(
    socket: &Path,
    file: &Path,
    text: String,
    approval: Approval,
    console: &mut Console,
) -> Result<Outcome, Failure> {
    let Some(own) = check(socket, &file.display().to_string(), &text, None, console)? else {
        return Ok(Outcome::Invalid);
    };
    let replaces = Versions::new(socket).infer_base_version(own, &text)?;
    let change = Change::new(file.display().to_string(), text, replaces);
    let outcome = apply_validated(socket, change, approval, console)?;
    if outcome == Outcome::Unchanged && host_file::cluster_conf(socket).is_ok_and(|(own, _)| own == file) {
        // The administrator may have repaired the file by restoring the active text. The daemon keeps reporting the
        // earlier error until it rereads the file.
        host_file::read_again(socket)?;
    }
    Ok(outcome)
}

/// Applies the text of a file without asking for confirmation, and prints only errors.
pub(crate) fn apply_quietly(socket: &Path, file: &Path, text: &str, console: &mut Console) -> Result<(), Failure> {
    let text = secret_files::in_text(socket, file, text).map_err(Failure::of)?;
    match console.quietly(|console| apply(socket, file, text, Approval::GIVEN, console))? {
        Outcome::Invalid => {
            Err(Failure::new(1, format!("See all errors with: belay check {}", word(&file.to_string_lossy()))))
        }
        _ => Ok(()),
    }
}

/// Like [`apply_anew`], but asks for no confirmation, and prints only errors.
pub(crate) fn apply_anew_quietly(
    socket: &Path,
    make: impl Fn(&ActiveConfig) -> Result<Change, Failure>,
    console: &mut Console,
) -> Result<(), Failure> {
    let mut text = String::new();
    let make = |active: &ActiveConfig, _: &mut Console| make(active).inspect(|change| text.clone_from(&change.text));
    if console.quietly(|console| apply_anew(socket, make, Approval::GIVEN, console))? != Outcome::Invalid {
        return Ok(());
    }
    // The refused text is in no file that the administrator could check, so name the error here.
    let mut reading = belay_config::read("cluster.conf", &text);
    reading.check_fencing(&text, None);
    findings::refuse_new_mistakes(&mut reading, socket);
    let cause = reading.refusal().map(|error| format!(": {error}")).unwrap_or_default();
    Err(Failure::of(format!("the changed configuration would have an error{cause}")))
}
