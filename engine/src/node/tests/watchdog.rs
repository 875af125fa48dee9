//! When a host may arm and feed its watchdog.

use super::*;
use belay_proto::Span;

/// A state in which two hosts need each other.
fn state_of_two_members() -> State {
    let member = |node, boot: &str| Member::new(node, boot.parse().unwrap(), Incarnation(1));
    let members = vec![member(ME, "boot"), member(PEER, "other")];
    let mut state = State::new();
    let view = View { members, hosts: vec![ME, PEER], ..View::default() };
    for what in [EntryPayload::View(view), EntryPayload::Config { text: two_hosts() }] {
        state.apply(&Entry::new(ME, Timestamp(1000), what));
    }
    state
}

#[test]
fn a_watchdog_is_fed_only_after_a_majority_has_repeated_a_new_sign_of_this_boot() {
    let mut host = TestHost::quorate();
    host.node.replica.replace_state(state_of_two_members());
    host.now_ms = 10_000;
    let sign = |boot: &str, at_ms| LifeSign { boot: boot.parse().unwrap(), at_ms };
    let mut fed_until = |mine: Option<LifeSign>| {
        let heard = mine.map(|sign| (ME, sign)).into_iter().collect();
        let actions = host.hear(PEER, RingMessage::Alive { sign: sign("other", 77), heard });
        actions.iter().find_map(|action| match action {
            Action::FeedWatchdog { until_ms } => Some(*until_ms),
            _ => None,
        })
    };
    assert_eq!(fed_until(None), None, "the peer does not count on this host");
    assert_eq!(fed_until(Some(sign("before", 9900))), None, "the clock of another boot says nothing");
    assert_eq!(fed_until(Some(sign("boot", 10_001))), None);
    assert_eq!(fed_until(Some(sign("boot", 9900))), Some(11_400));
    assert_eq!(fed_until(Some(sign("boot", 9900))), None, "an old sign is no new proof");
}

#[test]
fn a_watchdog_is_armed_only_when_this_host_may_feed_it() {
    let mut host = TestHost::quorate();
    host.node.replica.replace_state(state_of_two_members());
    host.now_ms = 10_000;
    let mut arms_after = |at_ms| {
        let heard = [(ME, LifeSign { boot: "boot".parse().unwrap(), at_ms })].into_iter().collect();
        let sign = LifeSign { boot: "other".parse().unwrap(), at_ms: 77 };
        let mut actions = host.hear(PEER, RingMessage::Alive { sign, heard });
        actions.extend(host.step(Event::Timer));
        actions.iter().any(|action| matches!(action, Action::ArmWatchdog { .. }))
    };
    assert!(!arms_after(8000), "the peer repeats signs too late");
    assert!(arms_after(9900));
}

fn conf_with_ride_out(version: u64, ride_out: &str) -> String {
    let settings = format!(r#"config_version="{version}"><fence_daemon watchdog="always" ride_out="{ride_out}"/>"#);
    CONF.replace(r#"config_version="1">"#, &settings)
}

impl TestHost {
    /// Lets time pass until the node arms its watchdog. The ring does not deliver its report yet.
    fn arms_watchdog(&mut self) -> Index {
        let mut one_step = || {
            self.now_ms += 500;
            self.step(Event::Timer).into_iter().chain(self.deliver()).find_map(|action| match action {
                Action::ArmWatchdog { asked, .. } => Some(asked),
                _ => None,
            })
        };
        let asked = (0..20).find_map(|_| one_step()).expect("a request to arm the watchdog");
        self.step(Event::WatchdogIsArmed { asked, resets_within: Span::seconds(5) });
        asked
    }

    fn with_ride_out() -> (Self, Index) {
        let mut host = Self::with(&conf_with_ride_out(1, "60s"));
        host.step(Event::RingView { ring: ring(1), members: vec![ME], hosts: vec![ME] });
        host.step(Event::RingQuorum { ring: ring(1), quorate: true });
        let asked = host.arms_watchdog();
        host.deliver();
        (host, asked)
    }

    fn feeds_after_an_outage_of(&mut self, time: Span) -> bool {
        self.now_ms += time.0;
        self.step(Event::Timer).iter().any(|action| matches!(action, Action::FeedWatchdog { .. }))
    }
}

#[test]
fn an_outage_during_a_new_arming_is_ridden_out() {
    let (mut host, first) = TestHost::with_ride_out();
    host.step(Event::Report(EntryPayload::WatchdogOutdated { asked: first }));
    assert_ne!(host.arms_watchdog(), first);
    assert!(host.feeds_after_an_outage_of(Span::seconds(20)));
}

#[test]
fn a_shorter_ride_out_time_counts_as_soon_as_it_is_reported() {
    let (mut host, first) = TestHost::with_ride_out();
    host.step(Event::ConfigFile { version: 2, text: conf_with_ride_out(2, "10s") });
    assert_ne!(host.arms_watchdog(), first);
    assert!(!host.feeds_after_an_outage_of(Span::seconds(20)));
}
