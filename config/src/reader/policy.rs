//! Reads the settings that VMs and resource groups have in common: placement, recovery, size and timeouts.

use super::fields::Model;
use super::findings::{Findings, quoted};
use super::values::Values;
use super::xml::Xml;
use super::{defaults, health, schema, tables};
use crate::model::{FailoverDomain, Policy, Recovery};
use belay_proto::Span;
use std::collections::BTreeMap;

/// The policy of a service, without `depend` and `depend_mode`, which need the names of all services.
pub(super) fn read(mut values: Values<'_, '_, '_>, domains: &BTreeMap<String, FailoverDomain>) -> Policy {
    let mut policy = defaults::policy(&values);
    for row in tables::attributes(values.kind()) {
        match row.name {
            "domain" => policy.domain = domain(&mut values, domains),
            "exclusive" => policy.exclusive = exclusive(&mut values),
            "requires_units" => policy.requires_units = health::required_units(&mut values),
            "max_restarts" => {
                restarts(&mut values, &mut policy);
                if values.kind() == "vm" {
                    timeouts(values.element(), &mut policy, values.findings);
                }
            }
            "recovery" | "restart_expire_time" | "depend_mode" => {}
            name => policy.read(name, &mut values),
        }
    }
    policy
}

/// `@domain`: the key of the failover domain; none, with a warning, if it does not exist.
fn domain(values: &mut Values<'_, '_, '_>, domains: &BTreeMap<String, FailoverDomain>) -> Option<String> {
    let value = values.text("domain")?;
    let key = value.value.trim().to_lowercase();
    if domains.contains_key(&key) {
        return Some(key);
    }
    let names = domains.values().map(|domain| domain.name.as_str());
    let help = values.findings.meant(value.value, names, "describe it with a <failoverdomain> in <failoverdomains>");
    let noun = values.noun();
    values
        .warning(
            value.at,
            format!("there is no failover domain {}: this {noun} may run everywhere", quoted(value.value)),
        )
        .help(help);
    None
}

/// `@exclusive`: yes, or a priority above 0.
fn exclusive(values: &mut Values<'_, '_, '_>) -> Option<u32> {
    let value = values.text("exclusive")?;
    if let Ok(number) = value.value.trim().parse::<i64>() {
        if number < 0 {
            values.warning(value.at.clone(), format!("{value} means not exclusive"));
            return None;
        }
        return (number > 0).then(|| u32::try_from(number).unwrap_or(u32::MAX));
    }
    if value.value.trim().eq_ignore_ascii_case("yes") {
        return Some(1);
    }
    values.get::<bool>("exclusive")?.then_some(1)
}

/// `@recovery`, `@max_restarts` and `@restart_expire_time`.
fn restarts(values: &mut Values<'_, '_, '_>, policy: &mut Policy) {
    policy.read("recovery", values);
    match values.text("max_restarts").filter(|value| value.value.trim().parse::<i64>().is_ok_and(|n| n < 0)) {
        Some(value) => drop(values.info(value.at.clone(), format!("{value} means no limit, like 0"))),
        None => policy.read("max_restarts", values),
    }
    policy.read("restart_expire_time", values);
    let restarts_in_place = matches!(policy.recovery, Recovery::Restart | Recovery::RestartDisable);
    let written_zero = policy.restart_expire_time.is_zero()
        && values.text("restart_expire_time").is_some_and(|value| value.value.parse::<Span>().is_ok());
    let (max_at, expire_at) = (values.at("max_restarts"), values.at("restart_expire_time"));
    let noun = values.noun();
    match (max_at, expire_at) {
        (Some(at), _) if policy.max_restarts > 0 && !restarts_in_place => {
            values.info(at, format!("max_restarts has no effect: this {noun} is never restarted in place"));
        }
        (Some(_), Some(at)) if policy.max_restarts > 0 && written_zero => {
            values.warning(at, "restart_expire_time is 0: restarts are never forgotten").help(format!(
                "once max_restarts is reached, each failure moves the {noun}; write a window such as 10m"
            ));
        }
        (Some(at), _) if policy.max_restarts > 0 && policy.restart_expire_time.is_zero() => {
            values
                .info(at, "without restart_expire_time, restarts never expire")
                .help("write restart_expire_time=\"10m\" to forget a restart after ten minutes");
        }
        (_, Some(at)) if policy.max_restarts == 0 && !policy.restart_expire_time.is_zero() && restarts_in_place => {
            values.info(at, "restart_expire_time has no effect without max_restarts").help(format!(
                "the {noun} is restarted on the same host without limit; max_restarts=\"2\" limits that to two restarts"
            ));
        }
        _ => {}
    }
}

/// Reads the `action` elements of a VM: the timeouts for start, stop and migrate.
fn timeouts(element: Xml<'_>, policy: &mut Policy, findings: &mut Findings<'_>) {
    for action in schema::listed(&[element], "action", findings) {
        let mut values = Values::of(action, findings);
        for name in ["depth", "interval"] {
            if let Some(value) = values.text(name) {
                values.findings.once(value.at, format!("{name} of <action> is not used for a VM")).help(tables::EVENTS);
            }
        }
        let Some(name) = values.required_name("name") else {
            continue;
        };
        let limit = match name.value {
            "start" => Some(&mut policy.start_timeout),
            "stop" => Some(&mut policy.stop_timeout),
            "migrate" => None,
            _ => {
                findings
                    .once(name.at, format!("action {} of <vm> is not used by Belay yet", quoted(name.value)))
                    .help("timeouts can be set for start, stop and migrate");
                continue;
            }
        };
        match (values.get::<Span>("timeout"), values.at("timeout")) {
            (Some(span), Some(at)) if span.is_zero() => {
                values.warning(at, "a timeout of 0 is ignored").help(match limit {
                    Some(limit) => format!("it stays at {limit}; every action has a timeout"),
                    None => "without a timeout, a migration continues as long as it makes progress".to_owned(),
                })
            }
            (Some(span), _) => match limit {
                Some(limit) => *limit = span,
                None => policy.migrate_timeout = Some(span),
            },
            (None, _) => {}
        }
    }
}
