//! The screen as text, and what its keys do.

use super::draw;
use super::view::{Effect, Event, View};
use crate::shared::load::{HostLoad, VmLoad};
use belay_proto::alarm::AlarmKind;
use belay_proto::control::{Forecast, MemberState, MemberStatus, Phase, ServiceStatus, Status};
use belay_proto::history::{EventId, EventKind, HistoryEvent, Severity};
use belay_proto::serving::Serving;
use belay_proto::{Index, NodeId, NodeMode, OwnershipEpoch, ServiceState, Span, Term, Timestamp};
use jiff::tz::TimeZone;
use ratatui::Terminal;
use ratatui::backend::TestBackend;
use ratatui::crossterm::event::{KeyCode, KeyEvent, KeyModifiers};

const NOT_FENCED: &str = "node3.example.com cannot be fenced: check its BMC, or: belay ack-fence node3";

const NOW: Timestamp = Timestamp(1_331_028_902_000);

fn member(id: u32, state: MemberState, detail: &str) -> MemberStatus {
    MemberStatus {
        id: NodeId(id),
        name: format!("node{id}.example.com"),
        online: state == MemberState::Online,
        local: id == 1,
        configured: true,
        state,
        mode: NodeMode::Active,
        since: None,
        detail: detail.to_owned(),
        fenced: None,
        unprotected: None,
        agent_output: Vec::new(),
        memory_mib: Some(64_000),
        used_mib: if id == 1 { 36_864 } else { 28_672 },
        needed_for_quorum: false,
        heartbeat: None,
        unmanaged_vms: Vec::new(),
    }
}

/// Of 20 VMs, three wait for the same reason, one failed, and one is frozen.
fn service(number: u32) -> ServiceStatus {
    let state = match number {
        7 => ServiceState::Failed,
        11..14 => ServiceState::Stopped,
        _ => ServiceState::Started,
    };
    let owner = (state == ServiceState::Started).then_some(NodeId(number % 2 + 1));
    ServiceStatus {
        name: format!("vm:web{number:02}").parse().unwrap(),
        state,
        frozen: number == 4,
        guarded: None,
        paused: false,
        partial: false,
        owner,
        serving: Some(match state {
            ServiceState::Started => Serving::Yes,
            ServiceState::Disabled => Serving::NotWanted,
            _ => Serving::Down,
        }),
        ran_on: owner.or(Some(NodeId(3))),
        last_owner: owner.is_none().then_some(NodeId(3)),
        restarts: 0,
        crashes: None,
        transition: Some(NOW - Span::seconds(u64::from(number) * 700)),
        epoch: OwnershipEpoch(1),
        waiting: (11..14).contains(&number).then(|| "no host has enough memory".to_owned()),
        copies: Vec::new(),
        home: None,
        migration: None,
    }
}

fn view() -> View {
    let status = Status {
        cluster: "alpha".to_owned(),
        config_version: 7,
        node: NodeId(1),
        phase: Phase::Working,
        quorate: true,
        term: Term(1),
        index: Index(1),
        committed: Index(1),
        time: NOW,
        age_ms: 0,
        locked: false,
        disarmed: None,
        members: vec![
            member(1, MemberState::Online, ""),
            member(2, MemberState::Online, ""),
            member(3, MemberState::Lost, "being fenced, attempt 2"),
        ],
        services: (1..=20).map(service).collect(),
        quorum_device: None,
        witnesses: Vec::new(),
        forecast: None,
        alarms: vec![NOT_FENCED.to_owned()],
        alarm_details: vec![AlarmKind::HostNotFenced.alarm(NOT_FENCED).on(["node3.example.com"])],
        rights: belay_proto::control::Rights::default(),
        balance: None,
        patch: None,
    };
    let event = |part, severity, text: &str| HistoryEvent {
        id: EventId { index: Index(5), part },
        time: NOW,
        kind: EventKind::Member,
        name: None,
        severity,
        node: Some(NodeId(3)),
        service: None,
        state: None,
        text: text.to_owned(),
        cause: None,
    };
    let events = vec![
        event(0, Severity::Warning, "node3.example.com is lost; its VMs may still run"),
        event(1, Severity::Notice, "node1.example.com fences node3.example.com (attempt 1)"),
        event(2, Severity::Error, "fencing of node3.example.com failed: device bmc3: no answer from 192.0.2.113"),
    ];
    let mut view = View::new(status.clone(), NOW);
    view.apply(Event::Update { status: Box::new(status), events }, NOW);
    for host in view.status.members.clone() {
        let vm = |(number, vm): (u64, &ServiceStatus)| {
            (vm.name.name().to_owned(), VmLoad { cpu_percent: Some(number * 9), used_mib: Some(4096 - number * 100) })
        };
        let vms = (0..).zip(&view.status.services).filter(|(_, vm)| vm.owner == Some(host.id)).map(vm).collect();
        let load =
            HostLoad { host: host.name, cpu_percent: Some(37), used_mib: Some(9000), vms, ..HostLoad::default() };
        view.apply(Event::Load(load), NOW);
    }
    view
}

fn drawn(view: &View, width: u16, height: u16) -> String {
    let mut terminal = Terminal::new(TestBackend::new(width, height)).unwrap();
    terminal.draw(|frame| draw::screen(frame, view, NOW, &TimeZone::UTC)).unwrap();
    terminal.backend().to_string()
}

fn press(view: &mut View, keys: &[KeyCode]) -> Effect {
    let press = |key| view.apply(Event::Key(KeyEvent::new(key, KeyModifiers::NONE)), NOW);
    keys.iter().copied().map(press).last().unwrap()
}

fn words(line: &str) -> Vec<String> {
    line.split(' ').map(str::to_owned).collect()
}

#[test]
fn the_screen_shows_problems_first_on_a_small_and_on_a_large_terminal() {
    insta::assert_snapshot!("top_80x24", drawn(&view(), 80, 24));
    insta::assert_snapshot!("top_120x40", drawn(&view(), 120, 40));
}

#[test]
fn the_most_urgent_alarm_keeps_its_remedy_on_a_small_terminal() {
    let mut view = view();
    view.status.alarm_details[0].text = format!("{}then: belay ack-fence node3", "a long reason, ".repeat(11));
    assert!(drawn(&view, 80, 24).contains("then: belay ack-fence node3"), "{}", drawn(&view, 80, 24));
}

#[test]
fn the_forecast_is_under_the_heading_and_vms_on_their_way_come_after_other_problems() {
    let mut view = view();
    let coming: Vec<_> = [11, 12].map(|number| service(number).name).into();
    view.status.alarm_details.extend(coming.iter().map(|vm| AlarmKind::VmDown.alarm("it is down").of([vm])));
    view.status.forecast = Some(Forecast { running: 16, wanted: 20, blocked: 2, coming, left_ms: Some(171_000) });
    let screen = drawn(&view, 80, 24);
    let lines: Vec<&str> = screen.lines().collect();
    assert!(lines[1].contains("VMs are starting: 16 of 20 running, about 3 minutes left; 2 are blocked"), "{screen}");
    assert!(lines[3].contains("! 2 VMs have been down for a long time, and are queued to start"), "{screen}");
    let first: Vec<&str> = view.services().iter().take(4).map(|service| service.name.as_str()).collect();
    assert_eq!(first, ["vm:web07", "vm:web13", "vm:web11", "vm:web12"]);
}

#[test]
fn an_action_shows_its_command_and_effects_before_it_runs() {
    let mut view = view();
    press(&mut view, &[KeyCode::Char('/'), KeyCode::Char('0'), KeyCode::Char('9'), KeyCode::Enter]);
    let command = words("migrate vm:web09 --to node1.example.com");
    let simulation = vec!["simulate".to_owned(), "--request".to_owned(), command.join(" ")];
    assert_eq!(press(&mut view, &[KeyCode::Char('m'), KeyCode::Enter]), Effect::Run(simulation.clone()));
    assert_eq!(press(&mut view, &[KeyCode::Enter]), Effect::None, "the effects are not known yet");
    let text = "In the end\n  vm:web09: node2.example.com -> node1.example.com\n".to_owned();
    view.apply(Event::Output { command: simulation, text }, NOW);
    insta::assert_snapshot!("top_confirm", drawn(&view, 80, 24));
    assert_eq!(press(&mut view, &[KeyCode::Enter]), Effect::Run(command.clone()));
    view.apply(Event::Output { command, text: "belay: Permission denied\n".to_owned() }, NOW);
    assert!(drawn(&view, 80, 24).contains("belay: Permission denied"));
}

#[test]
fn a_service_is_relocated_and_convalesces() {
    let mut view = view();
    view.status.services.insert(0, ServiceStatus { name: "service:web01".parse().unwrap(), ..service(1) });
    view.status.forecast = Some(Forecast::default());
    view.selected = "service:web01".parse().ok();
    let screen = drawn(&view, 80, 24);
    assert!(screen.contains("m relocate") && screen.contains("VMs and services are starting: "), "{screen}");
    let simulated = |request: &str| Effect::Run(["simulate", "--request", request].map(str::to_owned).into());
    let relocation = simulated("relocate service:web01 --to node1.example.com");
    assert_eq!(press(&mut view, &[KeyCode::Char('m'), KeyCode::Enter]), relocation);
    assert_eq!(press(&mut view, &[KeyCode::Esc, KeyCode::Char('c')]), Effect::None);
    view.status.services[0].partial = true;
    assert!(drawn(&view, 80, 24).contains("c convalesce"));
    assert_eq!(press(&mut view, &[KeyCode::Char('c')]), simulated("convalesce service:web01"));
}

#[test]
fn an_old_view_says_so_and_keeps_the_selected_service() {
    let mut view = view();
    press(&mut view, &[KeyCode::End]);
    let selected = view.selected.clone();
    view.apply(Event::Disconnected("the daemon does not answer".to_owned()), NOW);
    let mut terminal = Terminal::new(TestBackend::new(80, 24)).unwrap();
    let later = NOW + Span::seconds(75);
    terminal.draw(|frame| draw::screen(frame, &view, later, &TimeZone::UTC)).unwrap();
    assert!(terminal.backend().to_string().contains("This view is 1m15s old: the daemon does not answer"));
    let mut status = view.status.clone();
    status.services.remove(0);
    view.apply(Event::Update { status: Box::new(status), events: Vec::new() }, later);
    assert!(view.away.is_none() && view.selected == selected);
}
