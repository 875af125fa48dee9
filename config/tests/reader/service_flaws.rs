//! No `<service>` makes the reader refuse a file, fills the memory or reveals a password. Older clusters ignore it.

use super::properties::sound;
use super::services::tree_of;
use super::{model, said, with_rm};
use belay_config::{RESOURCE_TYPES, attributes, mask, read, read_for, secrets, without_secrets};
use belay_proto::Protocol;
use belay_proto::tree::ResourceGroup;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::{Config, RngSeed};
use std::collections::BTreeSet;

/// The flaw of the service `s` among these elements of `rm`. Checks that it refuses only a file that brings it.
fn flaw(rm: &str) -> String {
    let text = with_rm(rm);
    let flaw = tree_of(&model(&text), "s").flaw.unwrap_or_default();
    for (in_force, is_refused) in [(text.clone(), false), (with_rm(""), !flaw.is_empty())] {
        let mut reading = read("f", &text);
        reading.refuse_new_mistakes(|| Some(in_force));
        assert_eq!(reading.has_errors(), is_refused, "{rm}");
    }
    flaw
}

#[test]
fn what_the_last_release_runs_gets_a_finding_and_no_flaw() {
    let own = "<parameter name='pid' value='/b.pid'/>";
    for (resources, expected, is_mistake) in [
        ("<mysql name='a'/><mysql name='b'/>", "mysql:b has the same pid as a server of service:s", false),
        (&format!("<mysql name='a'/><mysql name='b'>{own}</mysql>"), "has the same socket", false),
        ("<named name='a'/>", "answers for localhost", false),
        ("<ocf name='a' agent='ibmmq'/>", "may need 180 s, and gets 120 s", false),
        ("<ocf name='a' agent='podman-etcd'/>", "needs Pacemaker", true),
        ("<bind-mount name='a' source='/a' mountpoint='/b' options='ro'/>", "mounts the folder writable", true),
    ] {
        let text = with_rm(&format!("<service name='s'>{resources}</service>"));
        let found = read("f", &text).diagnostics.into_iter().find(|it| it.message.contains(expected));
        assert_eq!(
            (found.map(|it| it.mistake), tree_of(&model(&text), "s").flaw),
            (Some(is_mistake), None),
            "{expected}"
        );
    }
}

#[test]
fn a_problem_in_a_resource_is_the_flaw_of_its_service() {
    for (resources, expected) in [
        ("<ip/>", "<ip> has no address"),
        ("<ip address='10.0.0.1/33'/>", "is not an address that a host can have"),
        ("<ip address='10.0.0.1' monitor_link='maybe'/>", "neither on nor off"),
        ("<ip address='10.0.0.1'/><ip address='10.0.0.1/8'/>", "it has the address 10.0.0.1 twice"),
        ("<ip ref='10.0.0.1'/>", "<resources> has no <ip> '10.0.0.1'"),
        ("<fs name='a' device='-o' mountpoint='/a'/>", "device of <fs> must be an absolute path"),
        ("<fs name='a' device='/dev/a' mountpoint='/a/../b'/>", "mountpoint of <fs> must be an absolute path"),
        ("<fs name='a' device='/dev/a' mountpoint='//.'/>", "must not be /"),
        ("<fs name='a' device='/dev/a' mountpoint='/a' options='--bind'/>", "must not begin with '-'"),
        ("<clusterfs name='a' device='/dev/a' mountpoint='/a' fstype='ext4'/>", "destroys ext4"),
        ("<script name='a' file='httpd'/>", "must be an absolute path"),
        ("<systemd name='../a'/>", "must be the name of a systemd unit"),
        ("<systemd name='a' unit='corosync'/>", "a unit that the cluster itself needs"),
        ("<systemd name='a'><parameter name='a' value='b'/></systemd>", "takes no <parameter>"),
        ("<systemd name='a'><action name='stop' timeout='soon'/></systemd>", "is not a length of time"),
        ("<drbd name='a' resource='all'/>", "must name one resource"),
        ("<nfsclient name='a' target='*'/>", "<nfsclient> has no path"),
        ("<nfsclient name='a' target='*' path='/a b'/>", "without blanks"),
        ("<nfsserver name='a'/>", "<nfsserver> has no path"),
        ("<ocf name='a' agent='../../../bin/sh'/>", "agent of <ocf> must have only letters"),
        ("<ocf name='a' agent='a' provider='..'/>", "provider of <ocf> must have only letters"),
        (
            "<ocf name='a' agent='a'><parameter name='a=b' value=''/></ocf>",
            "name of <parameter> must have only letters",
        ),
        ("<ocf name='a' agent='a'><parameter name='a' value='1'/><parameter name='a' value='2'/></ocf>", "given twice"),
        ("<ocf name='a' agent='galera'/>", "the agent galera needs Pacemaker"),
        (
            "<ocf name='a' agent='pgsql'><parameter name='rep_mode' value='sync'/></ocf>",
            "replicates only with Pacemaker",
        ),
        ("<tomcat-6 name='a'/>", "needs the parameters java_home and catalina_home"),
        ("<samba name='a' config_file='/srv/smb.conf'/>", "read only /etc/samba/smb.conf"),
        ("<oracledb name='a'/>", "Belay has no resource <oracledb>"),
        ("<skript name='a'/>", "<skript> is not a type of resource"),
        ("<ip address='10.0.0.1'><vm name='a'/></ip>", "a <vm> cannot be a resource of a service"),
    ] {
        let flaw = flaw(&format!("<service name='s'>{resources}</service>"));
        assert!(flaw.contains(expected), "{resources}: {flaw}");
    }
    assert!(flaw("<service name='s' max_restarts='many'/>").contains("is not a whole number"));
    assert_eq!(flaw("<service ref='s'/>"), "<resources> has no <service> 's'");
}

#[test]
fn the_later_of_two_services_has_the_flaw_of_a_conflict() {
    let two =
        |first: &str, second: &str| format!("<service name='t'>{first}</service><service name='s'>{second}</service>");
    let disk = |kind, device, at| format!("<{kind} name='a' device='/dev/{device}' mountpoint='/{at}'/>");
    let export = |path| format!("<nfsclient name='a' target='*' fsid='1' path='/{path}'/>");
    let ocf = "<ocf name='a' agent='IPaddr2'><parameter name='ip' value='fd00:0::1'/></ocf>";
    let lvm = "<lvm name='a' vg_name='v'/>";
    for (rm, expected) in [
        (two("<ip address='fd00::1/64'/>", ocf), "the address fd00::1 belongs to service:t already"),
        (two(&disk("clusterfs", "a", "a"), &disk("fs", "a", "b")), "the device /dev/a belongs to service:t already"),
        (two(&disk("clusterfs", "a", "a"), &disk("clusterfs", "a", "a")), ""),
        (two(&disk("fs", "a", "a"), &disk("fs", "b", "a")), "service:t uses the mount point /a for something else"),
        (two(lvm, lvm), "the volume group 'v' belongs to service:t already"),
        (two(&export("a"), &export("b")), "service:t uses fsid '1' for something else"),
    ] {
        assert_eq!(flaw(&rm), expected);
        assert_eq!(tree_of(&model(&with_rm(&rm)), "t").flaw, None);
    }
    let server = |name| format!("{}<nfsserver name='a' path='/{name}'/>", disk("fs", name, name));
    let servers = two(&server("a"), &server("b"));
    let warning = "warning: service:s and service:t both have an NFS server, and a host can run only one";
    assert_eq!((flaw(&servers).as_str(), said(&with_rm(&servers))), ("", vec![warning.to_owned()]));
    let domain = |name| {
        format!("<failoverdomain name='{name}' restricted='1'><failoverdomainnode name='{name}'/></failoverdomain>")
    };
    let apart = servers.replace("'s'", "'s' domain='n1'").replace("'t'", "'t' domain='n2'");
    let found = said(&with_rm(&format!("<failoverdomains>{}{}</failoverdomains>{apart}", domain("n1"), domain("n2"))));
    assert!(found.iter().all(|line| !line.contains("NFS")), "{found:?}");
}

#[test]
fn a_circle_through_a_service_is_its_flaw_and_not_in_the_model() {
    let circle = "<vm name='a' depend='s'/><service name='s' depend='vm:a'/>";
    assert_eq!(flaw(circle), "these wait for each other: vm:a -> service:s -> vm:a");
    assert_eq!(model(&with_rm(circle)).policy(&"s".parse().unwrap()).unwrap().depend, None);
    assert_eq!(flaw("<service name='s' depend='s'/>"), "service:s depends on itself: it could never start");
}

#[test]
fn a_service_without_a_usable_name_is_left_out() {
    for name in ["", "a/b", ".", "..", "a b", "a&#10;", &"a".repeat(56), "s"] {
        let reading = read("f", &with_rm(&format!("<service name='s'/><service name='{name}'/>")));
        assert_eq!(reading.diagnostics.iter().map(|finding| finding.mistake).collect::<Vec<_>>(), [true], "{name}");
        assert_eq!(reading.cluster.unwrap().services.len(), 1, "{name}");
    }
    assert_eq!(model(&with_rm(&format!("<service name='{}'/>", "a".repeat(55)))).services.len(), 1);
}

#[test]
fn a_small_file_gives_no_large_model() {
    let of = |resources: String| flaw(&format!("<service name='s'>{resources}</service>"));
    assert_eq!(of("<systemd name='a'/>".repeat(1001)), "it has more than 1000 resources");
    let nested = |levels| "<systemd name='a'>".repeat(levels) + &"</systemd>".repeat(levels);
    assert_eq!(
        (of(nested(16)).as_str(), of(nested(17)).as_str()),
        ("", "its resources are nested in more than 16 levels")
    );
    let parameters: String =
        (0..50).map(|n| format!("<parameter name='p{n}' value='{}'/>", "v".repeat(4000))).collect();
    let services = (0..100).map(|n| format!("<service name='s{n}'>{}</service>", "<ocf ref='a'/>".repeat(10)));
    let rm =
        format!("<resources><ocf name='a' agent='a'>{parameters}</ocf></resources>{}", services.collect::<String>());
    let cluster = model(&with_rm(&rm));
    assert!(cluster.trees().map(|(_, tree)| tree.resources.len()).sum::<usize>() < 50);
    assert_eq!(tree_of(&cluster, "s99").flaw.unwrap(), "all services together exceed 8 MiB");
}

#[test]
fn passwords_of_resources_are_secrets() {
    for resource in [
        "<ocf name='a' agent='a' odd='1'><parameter name='db_passwd' value='s3cret\u{a0}'/></ocf>",
        "<ocf name='a' agent='a' odd='1'><parameter value='s3cret' name='password'/></ocf>",
        "<ocf name='a' agent='a' odd='1'><parameter name='conninfo' value='user=a password=s3cret port=1'/></ocf>",
        "<netfs name='a' host='h' export='e' mountpoint='/m' odd='1' options='user=a,password=s3cret,,s3cret s3cret,ro'/>",
        "<mysql name='a' mysqld_options='-v --password=\"s3cret s3cret\" -x'/>",
        "<ASEHAagent name='a' sa_password='s3cret'/>",
    ] {
        let text = with_rm(&format!("<service name='s'>{resource}</service>")).replace(" passwd=\"s3cret\"", "");
        let (reading, copy) = (read("f", &text), without_secrets(&text).unwrap());
        assert!(!reading.diagnostics.is_empty(), "{resource}");
        for shown in [&reading.render(false), &format!("{reading:?}"), &mask(&text), &copy] {
            assert!(!shown.contains("s3cret"), "{shown}");
        }
        assert!(model(&text).has_passwords() && secrets(&text).iter().any(|secret| secret.contains("s3cret")));
        // The debug output has all but the options and the parameters.
        assert_eq!(format!("{:?}", model(&copy).services), format!("{:?}", model(&text).services));
    }
    let open = "<service name='s'><ocf name='a' agent='a'><parameter name='port' value='1'/></ocf>
        <netfs name='a' host='h' export='e' mountpoint='/m' options='vers=4,ro'/></service>";
    let text = with_rm(open).replace(" passwd=\"s3cret\"", "");
    assert!(mask(&text) == text && !model(&text).has_passwords());
    assert_eq!(model(&without_secrets(&text).unwrap()).services, model(&text).services);
}

/// Elements with known names and any values, nested in any way.
fn elements() -> impl Strategy<Value = String> {
    let values =
        ["", "a", "b", "0", "1", "2", "/a", "/b", "10.0.0.1", "-x", "*", "1m", "9y", "status", "stop", "vm:v", "a#2"];
    let kinds = [RESOURCE_TYPES, &["action", "parameter", "service", "vm", "odd"]].concat();
    let tag = (select(kinds), prop::collection::vec((any::<Index>(), select(values.to_vec())), 0..3), any::<bool>());
    let tag = tag.prop_map(|(kind, chosen, is_whole)| {
        let rows: Vec<_> = attributes(kind).collect();
        let required = rows.iter().filter(|row| row.required && is_whole);
        let required = required.map(|row| (row.name, if row.name == "address" { "10.0.0.1" } else { "/a" }));
        let chosen = if rows.is_empty() { Vec::new() } else { chosen };
        let chosen = chosen.into_iter().map(|(index, value)| (index.get(&rows).name, value));
        let all: std::collections::BTreeMap<_, _> = required.chain(chosen).collect();
        (kind, all.iter().map(|(name, value)| format!(" {name}='{value}'")).collect::<String>())
    });
    Just(String::new()).prop_recursive(4, 40, 5, move |inner| {
        let element = (tag.clone(), inner).prop_map(|((kind, all), inner)| format!("<{kind}{all}>{inner}</{kind}>"));
        prop::collection::vec(element, 0..5).prop_map(|all| all.concat())
    })
}

fn check(tree: &ResourceGroup) -> Result<(), TestCaseError> {
    let count = tree.resources.len();
    prop_assert_eq!(tree.resources.iter().map(|resource| &resource.id).collect::<BTreeSet<_>>().len(), count);
    let stop = |position| tree.stop_order.iter().position(|stopped| *stopped == position);
    prop_assert_eq!(tree.stop_order.len(), count);
    for (position, resource) in tree.resources.iter().enumerate() {
        prop_assert!(stop(position).is_some());
        prop_assert!(resource.parent.is_none_or(|parent| parent < position && stop(parent) > stop(position)));
        let checks = resource.checks.iter().flat_map(|check| [check.interval, check.timeout]);
        prop_assert!(checks.chain([resource.start_timeout, resource.stop_timeout]).all(|span| !span.is_zero()));
    }
    Ok(())
}

proptest! {
    #![proptest_config(Config { cases: 200, rng_seed: RngSeed::Fixed(11), ..Config::default() })]

    #[test]
    fn any_service_is_read_and_an_older_cluster_ignores_it([known, defaults, a, b] in [elements(), elements(), elements(), elements()]) {
        let vm = "<vm name='v' depend='service:a'/>";
        let text = with_rm(&format!(
            "{vm}<resources>{known}</resources><resource-defaults>{defaults}</resource-defaults>
            <service name='a'>{a}</service><service name='b'>{b}</service>"
        ));
        let reading = read("f", &text);
        sound(&reading, &text)?;
        let cluster = model(&text);
        let mut claims = BTreeSet::new();
        for (name, tree) in cluster.trees() {
            check(tree)?;
            let is_named = |message: &str| message.starts_with(&format!("{name} cannot start"));
            let is_reported = reading.diagnostics.iter().any(|finding| finding.mistake && is_named(&finding.message));
            prop_assert_eq!(tree.flaw.is_some(), is_reported);
            prop_assert!(tree.flaw.is_some() || tree.claims().all(|claim| claims.insert(claim)));
        }
        let (old, plain) = (read_for(Protocol::FIRST, "f", &text), read_for(Protocol::FIRST, "f", &with_rm(vm)));
        prop_assert!(old.diagnostics.iter().all(|finding| !finding.mistake));
        prop_assert_eq!((old.cluster, old.protocol), (plain.cluster, plain.protocol));
    }
}

#[test]
fn a_mount_inside_that_of_another_service_gets_a_warning_if_the_two_can_meet() {
    let outer = "<service name='a'><fs name='a' device='/dev/a' mountpoint='/srv/a'/></service>";
    for (attributes, point, is_mistake) in [
        ("", "/srv/a/b", Some(false)),
        ("depend='service:a'", "/srv/a/b/c", Some(false)),
        ("exclusive='1'", "/srv/a/b", None),
        ("", "/srv/ab", None),
    ] {
        let inner =
            format!("<service name='s' {attributes}><fs name='b' device='/dev/b' mountpoint='{point}'/></service>");
        for text in [with_rm(&format!("{outer}{inner}")), with_rm(&format!("{inner}{outer}"))] {
            let found = read("f", &text).diagnostics.into_iter().find(|it| it.message.contains("inside /srv/a of"));
            assert_eq!((found.map(|it| it.mistake), tree_of(&model(&text), "s").flaw), (is_mistake, None), "{text}");
        }
    }
}

#[test]
fn a_bad_value_that_released_versions_ignore_keeps_the_file_valid() {
    let grace = with_rm("").replace("</cluster>", "<fence_daemon quorum_grace='soon'/></cluster>");
    for (name, text) in [("self_fence", with_rm("<vm name='a' self_fence='maybe'/>")), ("quorum_grace", grace)] {
        model(&text);
        assert!(read("f", &text).diagnostics.iter().any(|it| it.mistake && it.message.contains(name)), "{name}");
    }
}
