//! libvirt accepts its own choices at a later start, and then makes no others.

use crate::agent::stop;
use crate::embedded::Embedded;
use belay_config::definition::{choices, with_choices};
use belay_proto::agent::{Answer, CallKind};
use belay_proto::definition::Choices;

#[test]
fn a_domain_is_the_same_machine_at_its_next_start_also_with_one_more_device() {
    let hypervisor = Embedded::new();
    let mut agent = hypervisor.agent();
    let mut run = |xml: &str| {
        agent.start_domain("web1", xml);
        let Ok(Answer::Definition(read)) = agent.call(CallKind::Definition { name: "web1".into() }) else {
            panic!("no definition")
        };
        agent.call(stop("web1", 0, true)).expect("it stops");
        agent.call(CallKind::Undefine { name: "web1".into(), lists: false }).expect("libvirt forgets it");
        read.running.expect("it ran").to_string()
    };
    for os in ["<os><type>hvm</type></os>", "<os firmware='efi'><type machine='q35'>hvm</type></os>"] {
        let nic = |inside: &str| format!("<interface type='user'>{inside}<rom enabled='no'/></interface>");
        let text = format!(
            "<domain type='qemu'><name>web1</name><genid/><memory unit='MiB'>128</memory>{os}<features><acpi/></features>
             <devices>{}{}<rng model='virtio'><backend model='builtin'/></rng></devices></domain>",
            nic("<model type='virtio'/>"),
            nic("")
        );
        let first = run(&text);
        let chosen = choices(&text, &Choices::default(), &first).expect("XML");
        let lines = |text: &str| text.lines().map(str::to_owned).collect::<std::collections::BTreeSet<_>>();
        let filled = with_choices(&text, &chosen).expect("it left something open");
        assert!(filled.contains("machine='pc-") && !filled.contains("'efi'"), "{filled}");
        assert_eq!(lines(&run(&filled)), lines(&first));

        let new = nic("<mac address='52:54:00:00:00:01'/><model type='virtio'/>");
        let more = text.replace("<devices>", &format!("<devices>{new}"));
        let later = run(&with_choices(&more, &chosen).expect("the same is open"));
        let interfaces = first.split("<interface").skip(1).filter_map(|rest| rest.split("</interface>").next());
        assert_eq!(interfaces.filter(|interface| later.contains(interface)).count(), 2, "{first}{later}");
    }
}
