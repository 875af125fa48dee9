//! Writes `docs/reference/events.md` from the list of events.

use belay_proto::history::EventName;
use std::fmt::Write;

const INTRODUCTION: &str = "\
# Events

Belay records what happens in the cluster as events, which you can read with `belay events` or in the journal. Each
event has a name. Filter by that name, because it never changes, whereas the text and the severity of an event may.
Later versions may add new names.

```text
belay events --json | jq 'select(.name == \"host-lost\")'
journalctl BELAY_EVENT=host-lost
```

The oldest events of an upgraded cluster may have no name.

The events are grouped by [kind](journal.md#kinds). The tables give their highest severity: the steps of a fencing that
an administrator has asked for, as in a fence test, are only notices.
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
    belay_tidy::generated_page("docs/reference/events.md", &page);
}
