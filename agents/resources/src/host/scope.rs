//! Runs a program in a scope of systemd, outside the agent's own unit.

/// The `systemd-run` prefix that runs a command in a new scope. With `outlives_belayd`, the scope is stopped after
/// `belayd` at shutdown.
pub(crate) fn in_scope(scope: &str, title: &str, outlives_belayd: bool) -> Vec<String> {
    // During a shutdown, systemd refuses new units that have the default dependencies, but the stop of a resource must
    // still work then.
    let property =
        if outlives_belayd { "--property=Before=belayd.service" } else { "--property=DefaultDependencies=no" };
    let (unit, description) = (format!("--unit={scope}"), format!("--description=Belay: {title}"));
    ["systemd-run", "--scope", "--slice=system.slice", "--quiet", "--collect", &unit, &description, property, "--"]
        .map(String::from)
        .into()
}
