use super::*;
use std::fs::{File, OpenOptions};
use std::io::Read;
use std::os::unix::fs::OpenOptionsExt;

/// A watchdog on a named pipe, and the other end of the pipe.
fn on_pipe(folder: &Path) -> (Watchdog, File) {
    let path = folder.join("pipe");
    let _ = nix::unistd::mkfifo(&path, nix::sys::stat::Mode::S_IRWXU);
    let pipe = OpenOptions::new().read(true).write(true).custom_flags(nix::libc::O_NONBLOCK).open(&path).unwrap();
    (Watchdog { holder: None, ..Watchdog::new(path) }, pipe)
}

fn written(pipe: &mut File) -> Vec<u8> {
    let mut bytes = Vec::new();
    let _ = pipe.read_to_end(&mut bytes);
    bytes
}

fn need(settles_ms: u64) -> RequiredTimeout {
    RequiredTimeout::new(Span::seconds(5), Duration::from_millis(settles_ms))
}

#[test]
fn the_device_is_fed_before_it_is_reported_and_changes_only_with_a_new_question() {
    let folder = tempfile::tempdir().unwrap();
    let (mut watchdog, mut pipe) = on_pipe(folder.path());
    assert_eq!(watchdog.arm(Index(1), need(2200)), Some(Span::seconds(5)));
    assert_eq!(written(&mut pipe), [0], "some drivers start at the first write");
    assert_eq!(watchdog.outdated(need(1100)), None);
    assert_eq!(watchdog.arm(Index(1), need(6600)), Some(Span::seconds(5)), "the first report may be on its way");
    assert!(written(&mut pipe).is_empty());
    assert_eq!(watchdog.outdated(need(6600)), Some(Index(1)));
    assert_eq!(watchdog.arm(Index(2), need(6600)), Some(Span::seconds(9)));
    assert_eq!(watchdog.outdated(need(6600)), None);
    assert_eq!(watchdog.outdated(need(2200)), Some(Index(2)));
}

#[test]
fn an_inherited_device_is_fed_before_its_timeout_is_known() {
    let folder = tempfile::tempdir().unwrap();
    let (mut watchdog, mut pipe) = on_pipe(folder.path());
    watchdog.armed = Some(Armed::new(Device::open(&watchdog.path).unwrap(), KillTimer::new().unwrap()));
    watchdog.feed(now().mono_ms + 600_000);
    assert_eq!((written(&mut pipe), watchdog.warns_in()), (vec![0], None));
}

#[test]
fn a_new_daemon_goes_on_with_the_answer_of_the_former_one_or_has_the_question_repeated() {
    let folder = tempfile::tempdir().unwrap();
    let (mut watchdog, mut pipe) = on_pipe(folder.path());
    assert_eq!(watchdog.resume_inherited(Index(1), Span::seconds(5)), None);
    assert_eq!(watchdog.outdated(need(2200)), Some(Index(1)), "it has not inherited the device");

    (watchdog, _) = on_pipe(folder.path());
    watchdog.armed = Some(Armed::new(Device::open(&watchdog.path).unwrap(), KillTimer::new().unwrap()));
    assert_eq!(watchdog.resume_inherited(Index(1), Span::seconds(5)), Some(Span::seconds(5)));
    assert_eq!(watchdog.outdated(need(2200)), None);
    assert_eq!(watchdog.arm(Index(1), need(6600)), Some(Span::seconds(5)), "the members rely on that time");
    assert!(written(&mut pipe).is_empty(), "only a proof feeds it");
}

#[test]
fn a_device_that_a_stopped_service_left_armed_is_disarmed() {
    let folder = tempfile::tempdir().unwrap();
    let (_, mut pipe) = on_pipe(folder.path());
    let daemon = || Watchdog { holder: Some(Holder::new(folder.path())), ..on_pipe(folder.path()).0 };
    daemon().arm(Index(1), need(2200));
    daemon().disarm();
    daemon().disarm();
    assert_eq!(written(&mut pipe), b"\0V");
}

#[test]
fn a_reset_is_overdue_only_after_the_whole_time_of_a_device_that_is_known_to_be_armed() {
    let folder = tempfile::tempdir().unwrap();
    let (mut watchdog, _pipe) = on_pipe(folder.path());
    watchdog.armed = Some(Armed::new(Device::open(&watchdog.path).unwrap(), KillTimer::new().unwrap()));
    assert_eq!(watchdog.overdue_at(), None, "an inherited device may be disarmed");
    let before = Instant::now();
    let within = Duration::from(watchdog.arm(Index(1), need(6600)).unwrap());
    let first = watchdog.overdue_at();
    assert!(first >= Some(before + within + LATE_AFTER));
    watchdog.feed(0);
    assert_eq!(watchdog.overdue_at(), first, "that proof was too old");
    watchdog.note_outlived();
    assert_eq!(watchdog.overdue_at(), None, "a VM that an administrator permits later must survive");
    let before = Instant::now();
    watchdog.feed(now().mono_ms + 600_000);
    assert!(watchdog.overdue_at() >= Some(before + within + LATE_AFTER));
    watchdog.disarm();
    assert_eq!(watchdog.overdue_at(), None);
}
