//! Writes `docs/events.md` from the list of events.

use belay_proto::history::EventName;
use std::fmt::Write;

const INTRODUCTION: &str = "\
# Events

Each event has a name that says what happened. A name never changes, and later versions add names. Select events by it, because
their texts and severities may change.

```text
belay events --json | jq 'select(.name == \"host-lost\")'
journalctl BELAY_EVENT=host-lost
```

Events that Belay 0.2.0 or an earlier version recorded have a name only if [failovers](json.md#failovers) need it. So do those
that a host has missed while a member still ran such a version.

The headings are the [kinds](journal.md#kinds). \"It\" is the VM or service of the event.
";

#[test]
fn the_generated_page_of_events_has_each_name() {
    let mut page = INTRODUCTION.to_owned();
    let mut names = EventName::ALL.to_vec();
    names.sort_by_key(|name| (name.kind(), name.word()));
    for names in names.chunk_by(|one, other| one.kind() == other.kind()) {
        let _ = writeln!(page, "\n## {}\n\n| name | severity | meaning |\n|---|---|---|", names[0].kind().word());
        for name in names {
            let severity = format!("{:?}", name.severity()).to_lowercase();
            let _ = writeln!(page, "| `{}` | {severity} | {} |", name.word(), name.meaning());
        }
    }
    belay_tidy::generated_page("docs/events.md", &page);
}
