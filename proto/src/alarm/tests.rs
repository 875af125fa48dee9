use super::*;

fn command(words: &[&str], on: Option<&str>) -> Command {
    Command { words: words.iter().map(|word| (*word).to_owned()).collect(), on: on.map(str::to_owned) }
}

#[test]
fn commands_have_the_hosts_and_services_as_whole_words() {
    let vm = ServiceName::vm("HOST's VM").unwrap();
    let paused = AlarmKind::GuestPaused.alarm("").on(["node2"]).of([&vm]);
    assert_eq!(paused.commands, [command(&["virsh", "resume", "--domain", "HOST's VM"], Some("node2"))]);
    let disabled = AlarmKind::DisabledVmRuns.alarm("").of([&vm]).on(["node2"]);
    assert_eq!(disabled.commands, [command(&["belay", "enable", "vm:HOST's VM"], None)]);
}

#[test]
fn a_command_is_there_once_for_each_host_that_it_needs() {
    let start = |host| command(&["systemctl", "start", "belayd"], Some(host));
    assert_eq!(AlarmKind::TooFewDaemons.alarm("").on(["a", "b"]).commands, [start("a"), start("b")]);
    assert_eq!(AlarmKind::TooFewDaemons.alarm("").commands, []);
    assert_eq!(AlarmKind::MigrationBroken.alarm("").on(["a", "b"]).commands, [command(&["belay", "doctor"], None)]);
}

#[test]
fn an_alarm_of_a_newer_daemon_is_read_and_keeps_its_commands() {
    let text =
        r#"{"name":"moon-is-full","hosts":[],"services":[],"commands":[{"words":["howl"]}],"text":"t","more":1}"#;
    let alarm: Alarm = serde_json::from_str(text).unwrap();
    assert_eq!((alarm.kind(), alarm.commands), (None, vec![command(&["howl"], None)]));
}
