use super::*;

const OPEN: &str = "<domain><name>a</name><genid/><os firmware='efi'><type machine='q35'>hvm</type></os><features/><devices>\
    <interface type='user'/><interface type='user'><mac address='52:54:00:00:00:0B'/></interface></devices></domain>";

fn running(run: u8) -> String {
    format!(
        "<domain><name>a</name><uuid>{run}</uuid><genid>{run}</genid><os><type machine='pc-q35-{run}.0'>hvm</type>\
         <loader>/code{run}</loader><nvram>/vars</nvram></os><features><smm state='on'/></features><devices>\
         <interface type='user'><mac address='52:54:00:00:00:0b'/><address type='pci' slot='9'/></interface>\
         <interface type='user'><mac address='52:54:00:00:00:0{run}'/><address type='pci' slot='{run}'/></interface>\
         <memballoon model='virtio'><alias name='b'/><address type='pci' slot='8'/></memballoon></devices></domain>"
    )
}

fn first() -> Choices {
    choices(OPEN, &Choices::default(), &running(1)).unwrap()
}

#[test]
fn the_first_choices_stay_and_leave_nothing_open() {
    assert_eq!(choices(OPEN, &first(), &running(2)), Some(first()));
    let filled = with_choices(OPEN, &first()).unwrap();
    for part in [
        "<uuid>1</uuid>",
        "<genid>1</genid>",
        "<os ><type machine='pc-q35-1.0'>hvm</type><loader>/code1</loader><nvram>/vars</nvram></os>",
        "<features><smm state='on'/></features>",
        "<mac address='52:54:00:00:00:01'/><address type='pci' slot='1'/></interface>",
        "<memballoon model='virtio'><address",
    ] {
        assert!(filled.contains(part), "{part} in {filled}");
    }
    assert_eq!(choices(&filled, &Choices::default(), &running(2)), Some(Choices::default()));
}

#[test]
fn a_choice_ends_when_the_text_asks_for_something_else() {
    for (old, new, gone) in [
        ("'q35'", "'pc-q35-9.0'", "q35-1.0"),
        ("'q35'", "'pc'", "slot="),
        ("'efi'", "'bios'", "/code1"),
        ("</os>", "<loader secure='no'/></os>", "<smm"),
        ("</devices>", "<memballoon model='none'/></devices>", "virtio"),
        ("</devices>", "<rng><address type='pci' slot='0x01'/></rng></devices>", "slot='1'"),
    ] {
        let filled = with_choices(&OPEN.replace(old, new), &first()).unwrap();
        assert!(!filled.contains(gone) && filled.contains("00:01'"), "{filled}");
    }
}

#[test]
fn random_values_are_settled_before_the_first_start() {
    let text = OPEN.replace("<devices>", "<devices><interface type='user'/>");
    let values = |text: &str, cluster: &str| {
        let filled = with_choices(text, &settled(text, &Choices::default(), cluster)).unwrap();
        let document = parse_xml(&filled).unwrap();
        let random = document.descendants().filter(|node| node.has_tag_name("mac") || node.has_tag_name("genid"));
        let found = random.map(|node| node.attribute("address").or(node.text()).unwrap().to_owned());
        found.filter(|value| value != "52:54:00:00:00:0B").collect::<std::collections::BTreeSet<_>>()
    };
    assert_eq!(settled(OPEN, &first(), "c"), first(), "a VM that has run keeps its values");
    let own = values(&text, "c");
    assert_eq!((own.len(), &own), (3, &values(&text, "c")));
    assert!(own.is_disjoint(&values(&text, "d")) && own.is_disjoint(&values(&text.replace(">a<", ">b<"), "c")));
}
