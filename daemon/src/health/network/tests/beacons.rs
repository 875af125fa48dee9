use crate::health::network::Orders;
use crate::health::network::beacons::{Beacons, Signer};
use crate::health::network::wire::{BROADCAST, Mac, Received};
use belay_proto::NodeId;

type Frame = (Mac, Vec<u8>);

/// Three hosts. The tests look at host 0.
struct Switch {
    hosts: [(Signer, Beacons, Received); 3],
    keys: [&'static str; 3],
    orders: Orders,
    /// Whether a frame from this host to this address reaches that host.
    passes: fn(usize, Mac, usize) -> bool,
    recorded: Vec<Frame>,
    broadcasts: usize,
}

impl Switch {
    fn new(key: &'static str) -> Self {
        let hosts = [0, 1, 2].map(|id| (Signer::new("c", NodeId(id)), Beacons::default(), Received::default()));
        let mut orders = Orders::default();
        orders.set_members((0..3).map(NodeId));
        let mut switch =
            Self { hosts, keys: [key; 3], orders, passes: |_, _, _| true, recorded: Vec::new(), broadcasts: 0 };
        assert_eq!([switch.after(1), switch.after(20)], [None, Some(2)]);
        switch
    }

    fn cut_off(mut self) -> Self {
        self.passes = |from, _, to| from != 0 && to != 0;
        self
    }

    /// How many hosts host 0 hears.
    fn after(&mut self, rounds: usize) -> Option<usize> {
        for from in (0..3).cycle().take(3 * rounds) {
            let ((signer, beacons, received), mac) = (&mut self.hosts[from], [from as u8; 6]);
            signer.begin_round(self.keys[from].as_bytes());
            let (beacon, targets) = beacons.round(&std::mem::take(received), signer, [0; 4], mac, &self.orders.members);
            for target in targets {
                self.broadcasts += usize::from(target == BROADCAST);
                let addressed = (0..3).filter(|to| target == BROADCAST || target == [*to as u8; 6]);
                for to in addressed.filter(|to| (self.passes)(from, target, *to)) {
                    self.hosts[to].2.frames.push((mac, beacon.clone()));
                }
            }
            self.recorded.push((mac, beacon));
        }
        self.hosts[0].1.hears().map(|heard| heard.len())
    }

    fn after_getting(&mut self, frames: Vec<Frame>) -> Option<usize> {
        self.hosts[0].2.frames.extend(frames);
        self.after(1)
    }
}

#[test]
fn a_host_that_is_cut_off_hears_none_after_five_silent_rounds_also_without_a_key() {
    for key in ["secret", ""] {
        let mut switch = Switch::new(key).cut_off();
        assert_eq!([switch.after(5), switch.after(1)], [Some(2), Some(0)]);
        switch.passes = |_, _, _| true;
        assert_eq!(switch.after(2), Some(2));
    }
}

#[test]
fn hosts_broadcast_only_if_they_must() {
    let mut switch = Switch { broadcasts: 0, ..Switch::new("secret") };
    assert_eq!((switch.after(100), switch.broadcasts), (Some(2), 0));
    switch.passes = |_, target, to| to != 0 || target == BROADCAST;
    assert!((0..50).all(|_| switch.after(1) == Some(2)));
    switch.orders.set_members([NodeId(0)].into_iter());
    assert_eq!(switch.after(10), None, "a host alone has no host to miss");
}

#[test]
fn replayed_and_changed_beacons_are_not_heard() {
    let mut switch = Switch::new("secret").cut_off();
    let old = switch.recorded.clone();
    assert_eq!([switch.after(6), switch.after_getting(old)], [Some(0), Some(0)]);
    let (sender, new) = switch.recorded.pop().unwrap();
    for at in 0..new.len() {
        let mut changed = new.clone();
        changed[at] ^= 1;
        let frames = vec![(sender, changed), (sender, new[..at].to_vec()), ([9; 6], new.clone())];
        assert_eq!(switch.after_getting(frames), None);
    }
    assert_eq!(switch.after_getting(vec![(sender, new)]), Some(1));
}

#[test]
fn another_key_or_a_flood_is_no_fault_of_the_network() {
    let mut switch = Switch::new("old");
    switch.keys[0] = "new";
    assert!((0..50).all(|_| switch.after(1) != Some(0)) && switch.after(1).is_none());
    switch.keys = ["new"; 3];
    assert_eq!(switch.after(2), Some(2));
    let mut switch = switch.cut_off();
    switch.after(5);
    switch.hosts[0].2.is_flooded = true;
    assert_eq!(switch.after(1), None);
}

#[test]
fn a_host_that_joins_again_with_a_lower_counter_is_heard() {
    let earlier = Signer::new("c", NodeId(2));
    let mut switch = Switch::new("secret");
    switch.hosts[2] = (earlier, Beacons::default(), Received::default());
    assert_eq!(switch.after(6), Some(1));
    switch.orders.set_members((0..2).map(NodeId));
    switch.orders.set_members((0..3).map(NodeId));
    assert_eq!(switch.after(2), Some(2));
}
