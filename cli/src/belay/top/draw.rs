//! Draws the view. The smallest terminal that shows everything has 80 columns and 24 lines.

use super::view::{Order, Popup, View};
use crate::shared::names::short_names;
use crate::shared::tables::{
    Colour, age, alarm_paint, event_paint, member_notes, mib, percent, running, runs_with_trouble, service_notes,
    service_paint, service_word, shared_gap_lines, shared_gaps, state_word, unprotected_note,
};
use crate::shared::times::{clock, rough};
use crate::shared::warning;
use crate::shared::{forecast, planned};
use belay_proto::control::{MemberState, MemberStatus, ServiceStatus};
use belay_proto::history::{EventName, HistoryEvent};
use belay_proto::text::command as line;
use belay_proto::{Span, Timestamp};
use jiff::tz::TimeZone;
use ratatui::Frame;
use ratatui::layout::{Constraint, Layout, Rect};
use ratatui::style::{Color, Style, Stylize};
use ratatui::text::{Line, Text};
use ratatui::widgets::{Block, Cell, Clear, Paragraph, Row, Table, Wrap};
use std::collections::BTreeSet;

/// From this width on, a table has room for both the load and the notes.
const WIDE: u16 = 110;
const SPACING: u16 = 2;
const KEYS: [&str; 2] = [
    " Enter why  e enable  d disable  r restart  m migrate  z (un)freeze",
    " ↑↓ move  / filter  o order  h why a host  M maintenance of a host  q quit",
];
/// The first line of the key help while a resource group is selected, which relocates instead of migrating.
const KEYS_OF_SERVICE: &str = " Enter why  e enable  d disable  r restart  m relocate  z (un)freeze";
/// The first line of the key help while a resource group with stopped resources is selected.
const KEYS_OF_PARTIAL: &str = " c convalesce  Enter why  d disable  r restart  m relocate  z (un)freeze";
/// The most alarms that are shown.
const ALARMS: usize = 3;
/// The most lines of the first alarm.
const FIRST_ALARM_LINES: usize = 4;
/// The age at which the view is marked as stale. A new status normally arrives at least every three seconds.
const LATE: Span = Span::seconds(6);
/// The widest column of names.
const NAME_MAX: usize = 30;

pub(super) fn screen(frame: &mut Frame, view: &View, now: Timestamp, zone: &TimeZone) {
    let area = frame.area();
    let head = head(view, now, area.width);
    let hosts = hosts(view, usize::from(area.height / 4));
    // An error may need more than one line.
    let message_lines =
        if view.message.is_empty() { 0 } else { view.message.len() / usize::from(area.width.max(1)) + 1 };
    let lines = |count: usize| Constraint::Length(u16::try_from(count).unwrap_or(u16::MAX));
    let [top, middle, below, history, message, keys] = Layout::vertical([
        lines(head.len()),
        lines(hosts.len() + 1),
        Constraint::Min(4),
        Constraint::Length((area.height / 6).clamp(3, 12)),
        lines(message_lines),
        lines(KEYS.len()),
    ])
    .areas(area);
    frame.render_widget(Text::from(head), top);
    draw_hosts(frame, hosts, view, middle);
    // This host's clock may differ from cluster time. So take the time of the status, and add the local time since it
    // arrived.
    draw_services(frame, view, Timestamp(view.status.time.0.saturating_add(now.since(view.seen).0)), below);
    draw_history(frame, view, zone, history);
    frame.render_widget(Paragraph::new(view.message.as_str()).wrap(Wrap { trim: true }).bold(), message);
    frame.render_widget(Text::from(keys_of(view).map(Line::from).to_vec()).dim(), keys);
    if let Some(popup) = &view.popup {
        draw_popup(frame, popup, area);
    }
}

fn keys_of(view: &View) -> [&'static str; 2] {
    let first = match view.services().get(view.position()) {
        Some(service) if service.partial => KEYS_OF_PARTIAL,
        Some(service) if service.name.is_resource_group() => KEYS_OF_SERVICE,
        _ => KEYS[0],
    };
    [first, KEYS[1]]
}

fn style(paint: Colour) -> Style {
    match paint {
        Colour::Good => Style::new().fg(Color::Green),
        Colour::Attention => Style::new().fg(Color::Yellow),
        Colour::Bad => Style::new().fg(Color::Red),
        Colour::Plain => Style::new(),
    }
}

/// The state of the cluster, and what an administrator should know first.
fn head(view: &View, now: Timestamp, width: u16) -> Vec<Line<'static>> {
    let status = &view.status;
    let online = status.members.iter().filter(|member| member.online).count();
    let without = if warning::is_joining(status) { "JOINING" } else { "NOT quorate" };
    let (quorum, hosts) = (if status.quorate { "quorate" } else { without }, status.members.len());
    let title = format!(" {}: {quorum}, {online} of {hosts} hosts online, {}", status.cluster, running(status));
    let title = Line::from(format!("{title:0$}", usize::from(width))).bold();
    let silent = warning::age(status);
    let age = Span::millis(now.since(view.seen).0.saturating_add(silent.map_or(0, |age| age.0)));
    let is_stale = view.away.is_some() || silent.is_some() || age > LATE;
    let alarms = forecast::alarms(status);
    let is_bad = alarms.iter().any(|alarm| alarm.critical) || status.services.iter().any(|it| it.serving().is_fault());
    let mut lines =
        vec![if is_stale || !status.quorate || is_bad { title.white().on_red() } else { title.black().on_green() }];
    let gaps = shared_gap_lines(status, &shared_gaps(status));
    let forecast = status.forecast.iter().map(|forecast| forecast::line(status, forecast));
    for text in forecast.chain(planned::line(status)).chain(gaps) {
        lines.push(Line::from(format!(" {}", cut(&text, width.into()))).style(style(Colour::Attention)));
    }
    let mut warn =
        |text: String| lines.push(Line::from(format!(" {}", cut(&text, width.into()))).style(style(Colour::Bad)));
    if is_stale {
        let problem = view
            .away
            .as_deref()
            .or(silent.map(|_| "corosync delivers nothing"))
            .unwrap_or("the daemon has not answered yet");
        warn(format!("This view is {} old: {problem}", rough(age)));
    }
    warning::disarmed(status).into_iter().for_each(&mut warn);
    if status.locked {
        warn("The services are LOCKED: stopped ones do not start until you run: belay unlock".to_owned());
    }
    let more = alarms.len().saturating_sub(ALARMS);
    for (at, alarm) in alarms.iter().take(ALARMS).enumerate() {
        let more = if at + 1 == ALARMS && more > 0 { format!("({more} more: belay status) ") } else { String::new() };
        // An alarm ends with the remedy, so give the most urgent one several lines instead of cutting it off.
        let text = format!("! {more}{}", alarm.text);
        let parts = folded(&text, width.into(), if at == 0 { FIRST_ALARM_LINES } else { 1 });
        lines.extend(parts.into_iter().map(|part| Line::from(format!(" {part}")).style(style(alarm_paint(alarm)))));
    }
    lines
}

/// The hosts to show. If there are more than `most`, those that are offline or have a note take priority.
fn hosts(view: &View, most: usize) -> Vec<&MemberStatus> {
    let mut hosts: Vec<&MemberStatus> = view.status.members.iter().collect();
    if hosts.len() > most {
        hosts.sort_by_key(|host| host.state == MemberState::Online && host.detail.is_empty());
        hosts.truncate(most);
    }
    hosts
}

fn draw_hosts(frame: &mut Frame, hosts: Vec<&MemberStatus>, view: &View, area: Rect) {
    let hidden = view.status.members.len() - hosts.len();
    let title = if hidden == 0 { "Host".to_owned() } else { format!("Host ({hidden} more)") };
    let names = short_names(&view.status);
    let width = column(&title, hosts.iter().filter_map(|host| names.get(&host.id).copied()));
    let shared = shared_gaps(&view.status);
    let rows = hosts.into_iter().map(|host| {
        let (word, paint) = state_word(host);
        let here = view.status.services.iter().filter(|service| service.owner == Some(host.id)).count();
        let notes = member_notes(host).map(str::to_owned).chain(unprotected_note(host, &shared));
        let name = names.get(&host.id).copied().unwrap_or_default();
        TableRow {
            cells: [
                Cell::from(format!(" {name}")),
                Cell::from(word).style(style(paint)),
                Cell::from(format!("{here:>8}")),
                Cell::from(memory(host)),
            ],
            load: view.load_on(host).map_or((None, None), |load| (load.cpu_percent, load.used_mib)),
            notes: Vec::from_iter(notes).join("; "),
            notes_style: style(Colour::Attention),
            is_selected: false,
        }
    });
    let columns = [(&*format!(" {title}"), width), ("State", 7), ("Services", 8), ("Allocated (GiB)", 15)];
    frame.render_widget(table(columns, "", rows.collect(), area.width >= WIDE, area.width), area);
}

/// A row of the table of hosts or of services.
struct TableRow<'a> {
    cells: [Cell<'a>; 4],
    /// The measured use of CPU in percent, and of memory in MiB.
    load: (Option<u64>, Option<u64>),
    notes: String,
    notes_style: Style,
    is_selected: bool,
}

/// Lays out `columns`, which are titles and widths, then the load, and then the notes under the title `last`.
///
/// Notes say what is wrong, so the load gives way to them unless `needs_load` is set.
fn table<'a>(
    columns: [(&str, u16); 4],
    last: &str,
    rows: Vec<TableRow<'a>>,
    needs_load: bool,
    width: u16,
) -> Table<'a> {
    let shows_load = needs_load || rows.iter().all(|row| row.notes.is_empty());
    let load = [("   CPU", 6), ("   Memory", 9)].into_iter().take(if shows_load { 2 } else { 0 });
    let (titles, widths): (Vec<&str>, Vec<u16>) = columns.into_iter().chain(load).unzip();
    let notes_width = usize::from(width.saturating_sub(widths.iter().map(|width| width + SPACING).sum()));
    let rows = rows.into_iter().map(|TableRow { cells, load: (cpu, memory), notes, notes_style, is_selected }| {
        let load = [format!("{:>6}", percent(cpu)), format!("{:>9}", mib(memory))].map(Cell::from);
        let notes = Cell::from(cut(&notes, notes_width)).style(notes_style);
        let row = Row::new(cells.into_iter().chain(load).take(widths.len()).chain([notes]));
        if is_selected { row.reversed() } else { row }
    });
    let header = Row::new(titles.into_iter().chain([last]).map(str::to_owned)).bold().underlined();
    let constraints = widths.iter().copied().map(Constraint::Length).chain([Constraint::Fill(1)]);
    Table::new(rows, constraints).header(header).column_spacing(SPACING)
}

/// The memory that is allocated to services on a host, and its total.
fn memory(host: &MemberStatus) -> String {
    let gib = |mib: u64| format!("{}.{}", mib / 1024, mib % 1024 * 10 / 1024);
    match host.memory_mib {
        Some(total) if host.online => format!("{} of {}", gib(host.used_mib), gib(total)),
        _ => "-".to_owned(),
    }
}

/// The width of a column of names.
fn column<'a>(title: &'a str, names: impl Iterator<Item = &'a str>) -> u16 {
    let widest = names.chain([title]).map(|name| name.chars().count()).max().unwrap_or(0);
    u16::try_from(widest.min(NAME_MAX) + 1).unwrap_or(u16::MAX)
}

fn draw_services(frame: &mut Frame, view: &View, now: Timestamp, area: Rect) {
    let services = view.services();
    let names = short_names(&view.status);
    let height = usize::from(area.height.saturating_sub(1)).max(1);
    let selected = view.position();
    let first = selected / height * height;
    let shown: Vec<&ServiceStatus> = services.iter().skip(first).take(height).copied().collect();
    let host = |service: &ServiceStatus| service.owner.map_or("-", |owner| names.get(&owner).copied().unwrap_or("?"));
    let name_width = column("Service", shown.iter().map(|service| service.name.as_str()));
    let host_width = column("Host", shown.iter().map(|service| host(service)));
    let mut told = BTreeSet::new();
    let rows = shown.iter().enumerate().map(|(at, service)| {
        let waits = service.waiting.as_ref().map(|reason| {
            // Many services often wait for the same reason, so spell it out only once.
            match told.insert(reason) {
                true if runs_with_trouble(service) => reason.clone(),
                true => format!("waits: {reason}"),
                false => "waits, as above".to_owned(),
            }
        });
        let notes: Vec<String> = waits.into_iter().chain(service_notes(service, &names)).collect();
        let (since, load) = (age(service, &view.status, now), view.load_of(service));
        TableRow {
            cells: [
                Cell::from(format!(" {}", service.name)),
                Cell::from(service_word(service)).style(style(service_paint(service))),
                Cell::from(host(service)),
                Cell::from(format!("{since:>6}")),
            ],
            load: (load.cpu_percent, load.used_mib),
            notes: notes.join("; "),
            notes_style: Style::new(),
            is_selected: first + at == selected,
        }
    });
    let filter = match (view.typing, view.filter.as_str()) {
        (true, filter) => format!("filter: {filter}_"),
        (false, "") => view.order.word().to_owned(),
        (false, filter) => format!("filter: {filter} (Esc: all)"),
    };
    let range = format!("{}-{} of {}, {filter}", (first + 1).min(services.len()), first + shown.len(), services.len());
    let columns = [(" Service", name_width), ("State", 11), ("Host", host_width), (" Since", 6)];
    let needs_load = area.width >= WIDE || matches!(view.order, Order::Cpu | Order::Memory);
    frame.render_widget(table(columns, &range, rows.collect(), needs_load, area.width), area);
}

fn draw_history(frame: &mut Frame, view: &View, zone: &TimeZone, area: Rect) {
    let names = short_names(&view.status);
    let height = usize::from(area.height.saturating_sub(1));
    let line = |event: &HistoryEvent| {
        let host = event.node.and_then(|node| names.get(&node).copied()).filter(|host| !event.text.contains(host));
        let subject = event.service.as_ref().map(|service| service.as_str()).or(host);
        let subject = subject.map(|subject| format!("{subject} ")).unwrap_or_default();
        let text = format!("{}  {subject}{}", clock(event.time, zone), event.text);
        Line::from(format!(" {}", cut(&text, area.width.into()))).style(style(event_paint(event.severity)))
    };
    let title = Line::from(format!("{:1$}", " Last events", usize::from(area.width))).bold().underlined();
    let events: Vec<_> = view.events.iter().filter(|event| event.name != Some(EventName::AgentOutput)).collect();
    let events = events.iter().copied().skip(events.len().saturating_sub(height)).map(line);
    frame.render_widget(Text::from_iter(std::iter::once(title).chain(events)), area);
}

fn draw_popup(frame: &mut Frame, popup: &Popup, area: Rect) {
    let (title, keys, text, scroll) = match popup {
        Popup::Text { command, text, scroll, then } => {
            let text = if text.is_empty() { "…".to_owned() } else { text.trim().to_owned() };
            let (title, keys) = match then {
                Some(then) => (format!("belay {}", line(then)), "Enter do it   Esc cancel   ↑↓ scroll"),
                None => (format!("belay {}", line(command)), "Esc close   ↑↓ scroll"),
            };
            (title, keys, Text::from(text), *scroll)
        }
        Popup::Hosts { title, hosts, at, .. } => {
            let line = |(index, host): (usize, &String)| {
                let line = Line::from(format!(" {host} "));
                if index == *at { line.reversed() } else { line }
            };
            let text = Text::from_iter(hosts.iter().enumerate().map(line));
            let beyond = (at + 1).saturating_sub(usize::from(area.height.saturating_sub(6)));
            (title.clone(), "Enter choose   Esc cancel   ↑↓ move", text, u16::try_from(beyond).unwrap_or(0))
        }
    };
    let width = area.width.saturating_sub(2).min(110);
    let rows: usize =
        text.lines.iter().map(|line| line.width() / usize::from(width.saturating_sub(4).max(1)) + 1).sum();
    let paragraph = Paragraph::new(text).wrap(Wrap { trim: false }).scroll((scroll, 0));
    let block = Block::bordered().title(format!(" {title} ").bold()).title_bottom(format!(" {keys} "));
    let height = u16::try_from(rows + 2).unwrap_or(u16::MAX).min(area.height.saturating_sub(2));
    let area = area.centered(Constraint::Length(width), Constraint::Length(height));
    frame.render_widget(Clear, area);
    frame.render_widget(paragraph.block(block), area);
}

/// Wraps a text into at most `most` lines, leaving one column for the left margin.
fn folded(text: &str, width: usize, most: usize) -> Vec<String> {
    let options = textwrap::Options::new(width.saturating_sub(1))
        .subsequent_indent("  ")
        .word_separator(textwrap::WordSeparator::AsciiSpace)
        .word_splitter(textwrap::WordSplitter::NoHyphenation);
    let mut lines: Vec<String> = textwrap::wrap(text, options).into_iter().map(String::from).collect();
    let rest = lines.split_off(most.min(lines.len()));
    if let Some((last, next)) = lines.last_mut().zip(rest.first()) {
        *last = cut(&format!("{last} {} …", next.trim_start()), width);
    }
    lines
}

/// Truncates a text with an ellipsis, leaving one column for the left margin.
fn cut(text: &str, width: usize) -> String {
    let room = width.saturating_sub(1);
    if text.chars().count() <= room {
        return text.to_owned();
    }
    text.chars().take(room.saturating_sub(1)).chain(['…']).collect()
}
