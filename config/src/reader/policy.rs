//! Reads the policy of a service, which all kinds have: where it may run, how it recovers, its size and its time limits.

use super::findings::{Findings, quoted};
use super::schema;
use super::sizes;
use super::values::{OldMeaning, Values};
use super::xml::Xml;
use crate::model::{FailoverDomain, GuestShutdown, OnShutdown, Policy, Recovery};
use belay_proto::Span;
use std::collections::BTreeMap;

/// The policy of a service, without `depend`, which needs the names of all services.
pub(super) fn read(
    element: Xml<'_>,
    domains: &BTreeMap<String, FailoverDomain>,
    findings: &mut Findings<'_>,
) -> Policy {
    let mut values = Values::of(element, findings);
    let mut policy = Policy {
        domain: domain(&mut values, domains),
        autostart: values.flag("autostart", true, OldMeaning::OffIfNo),
        exclusive: exclusive(&mut values),
        no_kill: values.flag("no_kill", false, OldMeaning::Same),
        priority: values.number("priority", 0..=u32::MAX).unwrap_or(0),
        guest_shutdown: guest_shutdown(&mut values),
        on_shutdown: on_shutdown(&mut values),
        ..Policy::default()
    };
    restarts(&mut values, &mut policy);
    timeouts(element, &mut policy, findings);
    policy.memory_mib = sizes::memory(element, sizes::OF_VMS, findings);
    policy.vcpus = sizes::processors(element, "vcpus", findings);
    policy
}

/// `@domain`: the key of the failover domain; none, with a warning, if it does not exist.
fn domain(values: &mut Values<'_, '_, '_>, domains: &BTreeMap<String, FailoverDomain>) -> Option<String> {
    let value = values.text("domain")?;
    let key = value.value.trim().to_lowercase();
    if domains.contains_key(&key) {
        return Some(key);
    }
    let near = values.findings().near(value.value, domains.values().map(|domain| domain.name.as_str()));
    let help = near.map_or_else(
        || "describe it with a <failoverdomain> in <failoverdomains>".to_owned(),
        |near| format!("did you mean '{near}'?"),
    );
    values
        .findings()
        .warning(value.at, format!("there is no failover domain {}: this VM may run everywhere", quoted(value.value)))
        .help(help);
    None
}

/// `@exclusive`: yes, or a priority above 0.
fn exclusive(values: &mut Values<'_, '_, '_>) -> Option<u32> {
    let value = values.text("exclusive")?;
    if let Ok(number) = value.value.trim().parse::<i64>() {
        if number < 0 {
            values.findings().warning(value.at, format!("exclusive={} means not exclusive", quoted(value.value)));
            return None;
        }
        return (number > 0).then(|| u32::try_from(number).unwrap_or(u32::MAX));
    }
    if value.value.trim().eq_ignore_ascii_case("yes") {
        return Some(1);
    }
    values.flag("exclusive", false, OldMeaning::Integer).then_some(1)
}

/// `@guest_shutdown`. An unknown value is an error: the default would restart a VM that its user shut down.
fn guest_shutdown(values: &mut Values<'_, '_, '_>) -> GuestShutdown {
    let Some(value) = values.text("guest_shutdown") else {
        return GuestShutdown::Recover;
    };
    match value.value.trim().to_ascii_lowercase().as_str() {
        "recover" => GuestShutdown::Recover,
        "stop" => GuestShutdown::Stop,
        _ => {
            values
                .findings()
                .error(value.at, format!("guest_shutdown={} is not known", quoted(value.value)))
                .help("write recover to start a VM again that its guest powered off, or stop to leave it off");
            GuestShutdown::Recover
        }
    }
}

/// `@on_shutdown`, for a service or for all.
pub(super) fn on_shutdown(values: &mut Values<'_, '_, '_>) -> Option<OnShutdown> {
    let value = values.text("on_shutdown")?;
    match value.value.trim().to_ascii_lowercase().as_str() {
        "migrate" => Some(OnShutdown::Migrate),
        "stop" => Some(OnShutdown::Stop),
        "return" => Some(OnShutdown::Return),
        _ => {
            values.findings().error(value.at, format!("on_shutdown={} is not known", quoted(value.value))).help(
                "write migrate to move a VM before its host shuts down, stop to start it elsewhere, or return to \
                     start it there again after the reboot",
            );
            None
        }
    }
}

/// `@recovery`, `@max_restarts` and `@restart_expire_time`.
fn restarts(values: &mut Values<'_, '_, '_>, policy: &mut Policy) {
    policy.recovery = recovery(values);
    policy.max_restarts = max_restarts(values);
    policy.restart_expire_time = values.span("restart_expire_time").unwrap_or(Span::ZERO);
    let counts = matches!(policy.recovery, Recovery::Restart | Recovery::RestartDisable);
    let written_zero = policy.restart_expire_time.is_zero()
        && values.text("restart_expire_time").is_some_and(|value| value.value.parse::<Span>().is_ok());
    let (max_at, expire_at) = (values.at("max_restarts"), values.at("restart_expire_time"));
    match (max_at, expire_at) {
        (Some(at), _) if policy.max_restarts > 0 && !counts => {
            values.findings().info(at, "max_restarts has no effect: this VM is never restarted in place");
        }
        (Some(_), Some(at)) if policy.max_restarts > 0 && written_zero => {
            values
                .findings()
                .warning(at, "restart_expire_time is 0: restarts are never forgotten")
                .help("once max_restarts is reached, each failure moves the VM; write a window such as 10m");
        }
        (Some(at), _) if policy.max_restarts > 0 && policy.restart_expire_time.is_zero() => {
            values
                .findings()
                .info(at, "without restart_expire_time, restarts count for ever")
                .help("write restart_expire_time=\"10m\" to forget a restart after ten minutes");
        }
        (_, Some(at)) if policy.max_restarts == 0 && !policy.restart_expire_time.is_zero() && counts => {
            values
                .findings()
                .info(at, "restart_expire_time has no effect without max_restarts")
                .help("the VM is restarted in place without end; max_restarts=\"2\" moves it on after two restarts");
        }
        _ => {}
    }
}

/// `@recovery`. RHCS read any other word that contains "disable" as restart-disable.
fn recovery(values: &mut Values<'_, '_, '_>) -> Recovery {
    let Some(value) = values.text("recovery") else {
        return Recovery::Restart;
    };
    let word = value.value.trim().to_ascii_lowercase();
    match word.as_str() {
        "restart" => Recovery::Restart,
        "relocate" => Recovery::Relocate,
        "disable" => Recovery::Disable,
        "restart-disable" => Recovery::RestartDisable,
        other => {
            let (taken, recovery) = if other.contains("disable") {
                ("restart-disable", Recovery::RestartDisable)
            } else {
                ("restart", Recovery::Restart)
            };
            values
                .findings()
                .warning(value.at, format!("recovery={} is not known: taken for {taken}", quoted(value.value)))
                .help("write restart, relocate, disable or restart-disable");
            recovery
        }
    }
}

/// `@max_restarts`. Negative values mean no limit, like 0.
fn max_restarts(values: &mut Values<'_, '_, '_>) -> u32 {
    let negative = values.text("max_restarts").filter(|value| value.value.trim().parse::<i64>().is_ok_and(|n| n < 0));
    if let Some(value) = negative {
        values.findings().info(value.at, format!("max_restarts={} means no limit, like 0", quoted(value.value)));
        return 0;
    }
    values.number("max_restarts", 0..=u32::MAX).unwrap_or(0)
}

/// `action` elements: time limits for start, stop and migrate.
fn timeouts(element: Xml<'_>, policy: &mut Policy, findings: &mut Findings<'_>) {
    for action in schema::listed(&[element], "action", findings) {
        let mut values = Values::of(action, findings);
        let Some(name) = values.required_name("name") else {
            continue;
        };
        let limit = match name.value {
            "start" => &mut policy.start_timeout,
            "stop" => &mut policy.stop_timeout,
            "migrate" => &mut policy.migrate_timeout,
            _ => {
                findings
                    .once(name.at, format!("action {} of <vm> is not used by Belay yet", quoted(name.value)))
                    .help("time limits can be given for start, stop and migrate");
                continue;
            }
        };
        match (values.span("timeout"), values.at("timeout")) {
            (Some(span), Some(at)) if span.is_zero() => values
                .findings()
                .warning(at, "a time limit of 0 is ignored")
                .help(format!("it stays at {limit}; every action has a limit")),
            (Some(span), _) => *limit = span,
            (None, _) => {}
        }
    }
}
