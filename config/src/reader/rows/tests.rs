//! Checks that the declared rows match what the reader really reads.

use super::Kind;
use crate::reader::element::ElementSchema;
use crate::reader::service_tables::TYPES;
use crate::reader::tables::rules;
use crate::reader::values::ASKED;
use crate::reader::{Attribute, pages};
use crate::{Reading, read};
use std::collections::BTreeSet;

/// A cluster with each element. `@NAME@` stands for more attributes of the element.
const CONF: &str = "<cluster name='c' config_version='1'><cman @cman@/><totem @totem@/><fence_daemon @fence_daemon@/>
    <qdevice host='q'/><witness @witness@/><notifications/><fencedevices><fencedevice name='f' agent='fence_x'/></fencedevices>
    <clusternodes>
      <clusternode name='n1' nodeid='1' @clusternode@>
        <altname name='m1'/><fence><method name='m'><device name='f'/></method></fence>
      </clusternode>
      <clusternode name='n2' nodeid='2'/>
    </clusternodes>
    <rm @rm@>
      <failoverdomains>
        <failoverdomain name='d' @failoverdomain@><failoverdomainnode name='n1'/></failoverdomain>
      </failoverdomains>
      <placement @placement@>
        <affinity name='together' vms='a b' @affinity@/><anti-affinity name='apart' vms='a c' @anti-affinity@/>
      </placement>
      <vm name='a' depend='vm:b' @vm@><action name='start'/></vm><vm name='b'/><vm name='c'/>
      <service name='s' depend='vm:b' @service@>@RESOURCES@</service>
    </rm></cluster>";

fn with(element: &str, setting: &str) -> Reading {
    let fill = |(at, part)| match (at % 2 == 0, part == element) {
        (true, _) => part,
        (false, true) => setting,
        (false, false) => "",
    };
    read("cluster.conf", &CONF.split('@').enumerate().map(fill).collect::<String>())
}

/// The rows of the elements that [`CONF`] lets a test change.
fn rows() -> impl Iterator<Item = (&'static ElementSchema, &'static Attribute)> {
    let rules = rules().filter(|rule| CONF.contains(&format!("@{}@", rule.name)));
    rules.flat_map(|rule| rule.read().map(move |row| (rule, row)))
}

#[test]
fn the_reader_reads_each_row_and_no_attribute_without_one() {
    ASKED.take();
    let resource = |kind: &&str| {
        let name = if *kind == "ip" { "address='10.0.0.1'" } else { "name='a'" };
        let needed = "mountpoint='/a' device='/dev/a' source='/b' host='h' export='/e' vg_name='v' resource='r' path='/a' \
             target='*' file='/a' agent='a'";
        format!("<{kind} {name} {needed}><action name='status'/><parameter name='a' value=''/></{kind}>")
    };
    assert!(!with("RESOURCES", &TYPES.iter().map(resource).collect::<String>()).has_errors());
    let rows = rules().flat_map(|rule| rule.read().map(|row| (rule.name.to_owned(), row.name.to_owned())));
    let (rows, asked) = (rows.collect::<BTreeSet<_>>(), ASKED.take());
    assert_eq!(asked.difference(&rows).collect::<Vec<_>>(), [] as [&(String, String); 0], "these have no row");
    assert_eq!(rows.difference(&asked).collect::<Vec<_>>(), [] as [&(String, String); 0], "these are never read");
}

#[test]
fn a_documented_default_changes_nothing() {
    let plain = with("", "").cluster;
    let defaults: Vec<_> = rows().filter_map(|(rule, row)| Some((rule, row, pages::default(row)?))).collect();
    assert!(defaults.len() > 25, "{}", defaults.len());
    // A `shutdown_timeout` that is written down is never extended, whatever its value.
    for (rule, row, default) in defaults.into_iter().filter(|(_, row, _)| row.name != "shutdown_timeout") {
        let setting = format!("{}='{default}'", row.name);
        assert!(with(rule.name, &setting).cluster == plain, "<{} {setting}>", rule.name);
    }
}

/// It fails if the type of a field does not fit the row's kind, or if a word is not in the field's enum.
#[test]
fn the_values_of_a_row_give_different_models() {
    for (rule, row) in rows() {
        let values = match row.kind {
            // `CONF` has it already.
            _ if row.name == "nodeid" => continue,
            // It only causes a hint.
            _ if row.name == "nfslock" => continue,
            // It has no effect any more.
            _ if row.name == "libvirt_edits" => continue,
            // `recover` is another word for `restart`.
            _ if row.name == "guest_shutdown" => vec!["stop".to_owned(), "restart".to_owned()],
            Kind::Number(low, high) => vec![low.max(2).to_string(), (low.max(2) + 1).min(high).to_string()],
            Kind::Duration => vec!["10s".to_owned(), "20s".to_owned()],
            Kind::Memory(_) => vec!["4G".to_owned(), "8G".to_owned()],
            _ => row.words().iter().map(|word| (*word).to_owned()).collect(),
        };
        let model = |value| format!("{:?}", with(rule.name, &format!("{}='{value}'", row.name)).cluster);
        let models: BTreeSet<String> = values.iter().map(model).collect();
        assert_eq!(models.len(), values.len(), "{} of <{}> with {values:?}", row.name, rule.name);
    }
}
