//! The interface's description matches what serde writes and reads, and an independent implementation of Varlink
//! (zlink) can read the description and call the server.

use crate::support::{Server, event, status};
use belay_proto::agent::{DomainDefinition, Objections};
use belay_proto::check::{Finding, FindingKind};
use belay_proto::control::{
    CheckReport, ChecksReply, ControlError, DefinitionParameters, DefinitionReply, DomainParameters, EventsParameters,
    EventsReply, FileReply, Forecast, FoundDefinition, INTERFACE, KeptVersion, MemberState, Phase, ReloadReply,
    SnapshotReply, SubmitParameters, TextReply, Unprotected, ValidateParameters, Verdict, VersionsReply, WhyParameters,
    WhyReply,
};
use belay_proto::entry::{ClusterRequest, Request, ServiceRequest};
use belay_proto::history::{EventId, EventKind, Severity};
use belay_proto::migration::{BalanceMove, MigrationStatus};
use belay_proto::patch::{PatchChoice, PatchOptions, PatchOrder, PatchState, PatchStatus, PatchStep, PatchTask};
use belay_proto::renewal::{Progress, Renewal, RenewalReply, RenewalStep};
use belay_proto::repair::Repair;
use belay_proto::{Code, DefinitionText, Index, NodeId, NodeMode, Protocol, ServiceState, Span, Timestamp};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use zlink::idl::{Interface, Type};
use zlink::varlink_service::Proxy;

fn interface() -> Interface<'static> {
    Interface::try_from(INTERFACE).unwrap()
}

/// Checks a JSON value against a type of the interface, strictly: no field that is not declared, none missing but the
/// optional ones.
fn check(value: &Value, kind: &Type<'_>, interface: &Interface<'_>) -> Result<(), String> {
    let wrong = || Err(format!("{value} is no {kind}"));
    match kind {
        Type::Optional(_) if value.is_null() => Ok(()),
        Type::Optional(inner) => check(value, inner.inner(), interface),
        Type::Bool if value.is_boolean() => Ok(()),
        Type::Int if value.is_i64() => Ok(()),
        Type::String if value.is_string() => Ok(()),
        Type::ForeignObject if value.is_object() => Ok(()),
        Type::Array(inner) => {
            let Some(items) = value.as_array() else { return wrong() };
            items.iter().try_for_each(|item| check(item, inner.inner(), interface))
        }
        Type::Map(inner) => {
            let Some(items) = value.as_object() else { return wrong() };
            items.values().try_for_each(|item| check(item, inner.inner(), interface))
        }
        Type::Enum(variants) => match value.as_str() {
            Some(word) if variants.iter().any(|variant| variant.name().as_str() == word) => Ok(()),
            _ => wrong(),
        },
        Type::Object(fields) => check_fields(value, fields.iter().map(|f| (f.name().as_str(), f.ty())), interface),
        Type::Custom(name) => {
            let custom = interface.custom_types().find(|custom| custom.name() == name).unwrap();
            if let Some(variants) = custom.as_enum() {
                return match value.as_str() {
                    Some(word) if variants.variants().any(|variant| variant.name().as_str() == word) => Ok(()),
                    _ => wrong(),
                };
            }
            let object = custom.as_object().unwrap();
            check_fields(value, object.fields().map(|field| (field.name().as_str(), field.ty())), interface)
        }
        _ => wrong(),
    }
}

fn check_fields<'a>(
    value: &Value,
    fields: impl Iterator<Item = (&'a str, &'a Type<'a>)>,
    interface: &Interface<'_>,
) -> Result<(), String> {
    let object = value.as_object().ok_or_else(|| format!("{value} is no object"))?;
    let mut unknown: BTreeSet<&str> = object.keys().map(String::as_str).collect();
    for (name, kind) in fields {
        unknown.remove(name);
        check(object.get(name).unwrap_or(&Value::Null), kind, interface).map_err(|error| format!("{name}: {error}"))?;
    }
    if unknown.is_empty() { Ok(()) } else { Err(format!("not declared: {unknown:?}")) }
}

fn parameters<T: Serialize>(method: &str, value: &T) -> Result<(), String> {
    let interface = interface();
    let method = interface.methods().find(|known| known.name().as_str() == method).unwrap();
    check_fields(&json!(value), method.inputs().map(|p| (p.name().as_str(), p.ty())), &interface)
}

fn replies<T: Serialize>(method: &str, value: &T) -> Result<(), String> {
    let interface = interface();
    let method = interface.methods().find(|known| known.name().as_str() == method).unwrap();
    check_fields(&json!(value), method.outputs().map(|p| (p.name().as_str(), p.ty())), &interface)
}

#[test]
fn replies_match_the_declared_types() {
    let mut status = status();
    replies("Status", &status).unwrap();
    let coming = vec!["vm:web2".parse().unwrap()];
    status.forecast = Some(Forecast { running: 1, wanted: 2, blocked: 0, coming, left_ms: Some(1000) });
    with_planned_work(&mut status);
    replies("Status", &status).unwrap();
    let mut service = status.services.remove(0);
    replies("Why", &WhyReply { screenshot: None, service: service.clone(), chain: Vec::new(), hosts: Vec::new() })
        .unwrap();
    service.waiting = Some("fencing".into());
    service.last_owner = Some(NodeId(2));
    let mut last = event(2, "vm:web1");
    last.name = Some(belay_proto::history::EventName::Started);
    last.cause = Some(EventId { index: Index(1), part: 0 });
    last.node = Some(NodeId(1));
    replies("Why", &WhyReply { screenshot: None, service, chain: vec![last.clone()], hosts: Vec::new() }).unwrap();
    last.service = None;
    replies("Events", &EventsReply { events: vec![last] }).unwrap();
    let text: DefinitionText = "<domain/>".into();
    let found = vec![FoundDefinition {
        node: NodeId(1),
        text: text.clone(),
        reverted: false,
        loses: Some("x".into()),
        temporary: true,
    }];
    replies("Definition", &DefinitionReply { version: 1, text: Some(text), found, edited: true }).unwrap();
    let (versions, edited) = (vec![KeptVersion { version: 1, time: Timestamp(1) }], Some(Timestamp(2)));
    replies("Versions", &VersionsReply { folder: "/f".into(), versions, edited, protocol: Protocol::TRUST }).unwrap();
    replies("Backup", &belay_proto::backup::SavedCluster::default()).unwrap();
    replies("Text", &TextReply { text: Some("<cluster/>".into()) }).unwrap();
    replies("File", &FileReply { path: "/f".into(), text: None }).unwrap();
    replies("Reload", &ReloadReply { path: "/f".into(), version: 1 }).unwrap();
    replies("Domain", &DomainDefinition::default()).unwrap();
    replies(
        "Validate",
        &Objections {
            refused: Some("no".into()),
            notes: vec!["a typo".into()],
            claims: None,
            conflict: Some("in use".into()),
        },
    )
    .unwrap();
    let finding = Finding::new(FindingKind::Network, "it is off").fixed_safely_by(&Repair::Network("lan".into()));
    let findings =
        vec![CheckReport { finding, vms: vec!["web1".into()], services: vec!["web".into()], hosts: vec![NodeId(1)] }];
    let unprotected = vec![Unprotected { service: "vm:web1".parse().unwrap(), only: None, reason: "no bridge".into() }];
    let renewal = Renewal { hosts: [(NodeId(2), progress())].into(), ..Renewal::default() };
    replies("Renewal", &RenewalReply { renewal, runs: false, trouble: Some("a full disk".into()) }).unwrap();
    let (share, waits) = ("nas:/vms".into(), Some("it is mounted with vers=4.0".into()));
    let nfs_shares =
        vec![belay_proto::control::ShareReport { share, hosts: vec![NodeId(1)], vms: vec!["web1".into()], waits }];
    replies("Checks", &ChecksReply { waiting_for: vec![NodeId(2)], findings, unprotected, nfs_shares }).unwrap();
    replies("Snapshot", &SnapshotReply { snapshot: "a state".into() }).unwrap();
    for owner in [None, Some(NodeId(1))] {
        replies("Submit", &Verdict { code: Code::Success, reason: String::new(), owner }).unwrap();
    }
}

fn order() -> PatchOrder {
    PatchOrder { number: Default::default(), time: Default::default(), task: PatchTask::Update }
}

fn with_planned_work(status: &mut belay_proto::control::Status) {
    let (host, vm, to) = (&mut status.members[0], &mut status.services[0], NodeId(2));
    host.unmanaged_vms = vec![belay_proto::UnmanagedVm { name: "test".into(), size: Some(Default::default()) }];
    (host.needed_for_quorum, vm.home) = (true, Some(to));
    vm.migration = Some(MigrationStatus { to, transfer: Some(Default::default()) });
    let vm = vm.name.clone();
    status.balance = Some(BalanceMove { with: vec![vm.clone()], vm, from: to, to, from_load: 2, to_load: 0, gain: 1 });
    status.patch = Some(PatchStatus {
        state: PatchState::Paused,
        by: "root".into(),
        began: status.time,
        done: vec![to],
        skipped: vec![to],
        left: vec![to],
        step: PatchStep::Confirm,
        since: status.time,
        detail: String::new(),
        order: Some(order()),
    });
}

fn progress() -> Progress {
    let text = || Some("text".to_owned());
    Progress { step: RenewalStep::Ready, public_key: text(), sealed: vec!["sealed".into()], trouble: text() }
}

fn requests() -> Vec<Request> {
    let service = || "vm:web1".parse().unwrap();
    let target = Some(NodeId(2));
    vec![
        ServiceRequest::Enable { service: service(), target: None, by_domain: false }.into(),
        ServiceRequest::Enable { service: service(), target, by_domain: false }.into(),
        ServiceRequest::Disable { service: service() }.into(),
        ServiceRequest::Stop { service: service() }.into(),
        ServiceRequest::Restart { service: service() }.into(),
        ServiceRequest::Relocate { service: service(), target }.into(),
        ServiceRequest::Migrate { service: service(), target: NodeId(2) }.into(),
        ServiceRequest::Freeze { service: service() }.into(),
        ServiceRequest::Unfreeze { service: service() }.into(),
        ServiceRequest::Convalesce { service: service() }.into(),
        ServiceRequest::Test { service: service(), target: NodeId(2) }.into(),
        ClusterRequest::Lock {}.into(),
        ClusterRequest::Unlock {}.into(),
        ClusterRequest::SetMode { node: NodeId(2), mode: NodeMode::Maintenance, reason: "a new fan".into() }.into(),
        ClusterRequest::Disarm { span: Span::seconds(1800), reason: "a new switch".into() }.into(),
        ClusterRequest::Arm {}.into(),
        ClusterRequest::CheckVms {}.into(),
        ClusterRequest::AcknowledgeFence { node: NodeId(3), storage_cut_off: true, ignore_ping: true }.into(),
        ClusterRequest::Fence { node: NodeId(3) }.into(),
        ClusterRequest::Trust { node: NodeId(3) }.into(),
        ClusterRequest::Unfence { node: NodeId(3) }.into(),
        ClusterRequest::SwitchOn { node: NodeId(3), method: Some("power".into()) }.into(),
        ClusterRequest::AwaitDown { node: NodeId(3), failed_ago: Span::seconds(2) }.into(),
        ClusterRequest::Configure {
            text: "<cluster/>".into(),
            replaces: 12,
            definitions: [(service(), "<domain/>".into())].into(),
        }
        .into(),
        ClusterRequest::Define { vm: service(), text: "<domain/>".into(), replaces: 1 }.into(),
        ClusterRequest::RevertDefinition { vm: service() }.into(),
        ClusterRequest::UseDisk {
            vm: service(),
            target: "vda".into(),
            file: "/vms/web1.img".into(),
            format: Some("raw".into()),
        }
        .into(),
        ClusterRequest::PrepareRestore { backup: "1".into(), services: [(service(), Default::default())].into() }
            .into(),
        ClusterRequest::Restore { backup: "1".into(), text: "<cluster/>".into(), replaces: 1, locked: false }.into(),
        ClusterRequest::WriteCorosync {}.into(),
        ClusterRequest::ShutDown {}.into(),
        ClusterRequest::CancelShutdown {}.into(),
        ClusterRequest::Renew {}.into(),
        ClusterRequest::ReportRenewal { round: 1, progress: progress() }.into(),
        ClusterRequest::ClearAlarm { vm: "vm:a".parse().unwrap() }.into(),
        ClusterRequest::CancelMigration { vm: "vm:a".parse().unwrap() }.into(),
        ClusterRequest::Patch(PatchOptions::default()).into(),
        ClusterRequest::SteerPatch { choice: PatchChoice::Skip, node: Some(NodeId(1)) }.into(),
        ClusterRequest::ReportPatch { order: order(), failure: Some("a full disk".into()) }.into(),
    ]
}

#[test]
fn parameters_match_the_declared_types() {
    for request in requests() {
        parameters("Submit", &SubmitParameters { id: "1".parse().unwrap(), request }).unwrap();
    }
    parameters("Definition", &DefinitionParameters { vm: "vm:web1".parse().unwrap() }).unwrap();
    parameters("Domain", &DomainParameters { name: "web1".into() }).unwrap();
    let validate = ValidateParameters { name: "web1".into(), definition: "<domain/>".into() };
    parameters("Validate", &validate).unwrap();
    parameters("Why", &WhyParameters { service: "vm:web1".parse().unwrap() }).unwrap();
    parameters("Events", &EventsParameters::default()).unwrap();
    let both = EventsParameters {
        service: Some("vm:web1".parse().unwrap()),
        node: Some(NodeId(2)),
        since: Some(Timestamp(1)),
        last: Some(5),
        before: Some(EventId { index: Index(7), part: 1 }),
    };
    parameters("Events", &both).unwrap();
    assert!(parameters("Submit", &json!({"id": "1"})).is_err(), "the check itself can fail");
}

#[test]
fn the_server_understands_every_declared_request() {
    let interface = interface();
    let declared = interface.custom_types().find(|custom| custom.name().as_str() == "Request").unwrap();
    let declared: BTreeSet<_> = declared.as_object().unwrap().fields().map(|f| f.name().as_str().to_owned()).collect();
    let known: BTreeSet<_> =
        requests().iter().map(|request| json!(request).as_object().unwrap().keys().next().unwrap().clone()).collect();
    assert_eq!(declared, known);
}

#[test]
fn errors_match_the_declared_types() {
    let interface = interface();
    let reason = || "r".to_owned();
    let errors = [
        ControlError::PermissionDenied {},
        ControlError::NoSuchService { name: "vm:x".into() },
        ControlError::Unavailable { reason: reason() },
        ControlError::InvalidMessage { reason: reason() },
    ];
    assert_eq!(interface.errors().count(), errors.len());
    for error in errors {
        let written = json!(error);
        let name = written["error"].as_str().unwrap().strip_prefix("io.belay.Cluster.").unwrap().to_owned();
        let declared = interface.errors().find(|known| known.name().as_str() == name).unwrap();
        let fields = declared.fields().map(|field| (field.name().as_str(), field.ty()));
        check_fields(&written["parameters"], fields, &interface).unwrap();
    }
}

/// The words that serde knows for an enum, from its own complaint about one it does not know.
fn words<T: DeserializeOwned>() -> BTreeSet<String> {
    let complaint = serde_json::from_str::<T>("\"?\"").err().unwrap().to_string();
    complaint.split('`').skip(1).step_by(2).filter(|word| *word != "?").map(str::to_owned).collect()
}

#[test]
fn every_enum_has_the_declared_words() {
    let text: String = INTERFACE.split_whitespace().collect::<Vec<_>>().join(" ");
    let declared = |before: &str| -> BTreeSet<String> {
        let rest = text.split(before).nth(1).unwrap_or_else(|| panic!("{before}"));
        rest.split(')').next().unwrap().split(',').map(|word| word.trim().to_owned()).collect()
    };
    assert_eq!(
        declared("type Member ( id: int, name: string, online: bool, local: bool, configured: bool, state: ("),
        words::<MemberState>()
    );
    assert_eq!(declared("type Service ( name: string, state: ("), words::<ServiceState>());
    assert_eq!(declared("kind: ("), words::<EventKind>());
    assert_eq!(declared("severity: ("), words::<Severity>());
    assert_eq!(declared("type Code ( "), words::<Code>());
    assert_eq!(declared("phase: ("), words::<Phase>());
}

/// systemd 257 does not resolve such a name, so `varlinkctl validate-idl` would refuse the whole interface.
#[test]
fn no_anonymous_struct_refers_to_a_named_type() {
    let mut depth = 0;
    for line in INTERFACE.lines().filter(|line| !line.trim_start().starts_with('#')) {
        for letter in line.chars() {
            depth += i32::from(letter == '(') - i32::from(letter == ')');
            // Only the names of types have capital letters.
            assert!(depth < 2 || !letter.is_ascii_uppercase(), "give the inner struct a name: {line}");
        }
    }
}

#[tokio::test]
async fn an_independent_implementation_of_varlink_can_call_the_server() {
    let server = Server::start();
    let mut connection = zlink::tokio::unix::connect(&server.socket).await.unwrap();
    let info = connection.get_info().await.unwrap().unwrap();
    assert_eq!(info.product, "belayd");
    for name in ["io.belay.Cluster", "org.varlink.service"] {
        let described = connection.get_interface_description(name.try_into().unwrap()).await.unwrap().unwrap();
        let parsed = described.parse().unwrap();
        assert_eq!(parsed.name().as_str(), name);
    }
    let status = connection.status().await.unwrap().unwrap();
    assert_eq!((status.cluster.as_str(), status.quorate), ("alpha", true));
    let request = PeerRequest { enable: Some(PeerPlace { service: "vm:web1".into(), target: None }), disable: None };
    let verdict = connection.submit("peer", request).await.unwrap().unwrap();
    assert_eq!(verdict.code, "success");
    let unknown = connection.why("vm:no").await.unwrap().unwrap_err();
    assert!(matches!(unknown, PeerError::NoSuchService { name } if name == "vm:no"));
}

#[zlink::proxy("io.belay.Cluster")]
trait ClusterProxy {
    async fn status(&mut self) -> zlink::Result<Result<PeerStatus, PeerError>>;
    async fn submit(&mut self, id: &str, request: PeerRequest) -> zlink::Result<Result<PeerVerdict, PeerError>>;
    async fn why(&mut self, service: &str) -> zlink::Result<Result<Value, PeerError>>;
}

#[derive(Debug, serde::Deserialize)]
struct PeerStatus {
    cluster: String,
    quorate: bool,
}

/// With all its fields written, as a client with fixed types does.
#[derive(Debug, Serialize)]
struct PeerRequest {
    enable: Option<PeerPlace>,
    disable: Option<PeerPlace>,
}

#[derive(Debug, Serialize)]
struct PeerPlace {
    service: String,
    target: Option<i64>,
}

#[derive(Debug, serde::Deserialize)]
struct PeerVerdict {
    code: String,
}

#[derive(Debug, zlink::ReplyError)]
#[zlink(interface = "io.belay.Cluster")]
enum PeerError {
    NoSuchService { name: String },
}
