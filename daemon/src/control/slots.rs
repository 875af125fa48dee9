//! Admission control: limits the number of connections and the memory of unread replies, fairly among users.
//!
//! Root has its own slots. So does the group of operators, and one member can take only a part of those.
//!
//! All other users share a third pool, and each of them makes one call at a time. When the pool runs out of slots or
//! memory, the user who holds the most loses their oldest connection. No user can therefore lock out another, such as
//! the account of `belay-metrics`.

use super::peer::Peer;
use super::settings::Settings;
use belay_proto::control::Rights;
use belay_system::lock;
use std::cmp::Reverse;
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::sync::{Mutex as Turn, MutexGuard as InTurn, Notify};

#[derive(Debug)]
pub(super) struct Slots {
    /// Ordered from oldest to newest.
    clients: Mutex<Vec<Client>>,
    settings: Settings,
}

#[derive(Debug)]
struct Client {
    peer: Peer,
    /// The size of the reply that the client has not read yet.
    reply_bytes: usize,
    evict: Arc<Notify>,
    /// A lock that all connections of one user share, to serialize their calls.
    turn: Arc<Turn<()>>,
}

/// One client's slot. Dropping it frees the slot.
#[derive(Debug)]
pub(super) struct Slot {
    slots: Arc<Slots>,
    pub(super) peer: Peer,
    evict: Arc<Notify>,
    turn: Arc<Turn<()>>,
}

impl Slots {
    pub(super) fn new(settings: &Settings) -> Arc<Self> {
        Arc::new(Self { clients: Mutex::default(), settings: settings.clone() })
    }

    /// A slot for a new client, or `None` when there are too many connections.
    pub(super) fn take(self: &Arc<Self>, peer: Peer) -> Option<Slot> {
        let (mut clients, evict) = (self.lock(), Arc::new(Notify::new()));
        let rights = peer.rights();
        let with_same_rights = clients.iter().filter(|client| client.peer.rights() == rights).count();
        let of_same_user = clients.iter().filter(|client| client.peer == peer).count();
        let has_room = if peer.operator {
            of_same_user < self.settings.connections_of_operators
                && (rights == Rights::Configure || with_same_rights < self.settings.connections_of_group)
        } else {
            of_same_user < self.settings.connections_of_one_other
                && (with_same_rights < self.settings.connections_of_others || evict_one(&mut clients, &evict, |_| 1))
        };
        has_room.then(|| {
            let of_user = clients.iter().find(|client| client.peer == peer);
            let turn = of_user.map(|client| Arc::clone(&client.turn)).unwrap_or_default();
            clients.push(Client { peer, reply_bytes: 0, evict: Arc::clone(&evict), turn: Arc::clone(&turn) });
            Slot { slots: Arc::clone(self), peer, evict, turn }
        })
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Client>> {
        lock(&self.clients)
    }
}

/// Evicts the oldest connection of the user with the highest total weight, but never `spared` or an operator's. Returns
/// whether there was one to evict.
fn evict_one(clients: &mut Vec<Client>, spared: &Arc<Notify>, weight: fn(&Client) -> usize) -> bool {
    let total = |peer: Peer| clients.iter().filter(|client| client.peer == peer).map(weight).sum::<usize>();
    let is_evictable =
        |client: &Client| !client.peer.operator && weight(client) > 0 && !Arc::ptr_eq(&client.evict, spared);
    let candidates = clients.iter().enumerate().filter(|(_, client)| is_evictable(client));
    let Some((position, _)) = candidates.min_by_key(|(_, client)| Reverse(total(client.peer))) else { return false };
    clients.remove(position).evict.notify_one();
    true
}

impl Slot {
    /// Resolves when this client has been evicted to make room for another.
    pub(super) async fn evicted(&self) {
        self.evict.notified().await;
    }

    /// Waits until no other call of this user is in progress. Operators never wait.
    pub(super) async fn turn(&self) -> Option<InTurn<'_, ()>> {
        if self.peer.operator { None } else { Some(self.turn.lock().await) }
    }

    /// Records the size of this client's unread reply, and evicts other clients if the total exceeds the limit.
    pub(super) fn set_unread_bytes(&self, reply_bytes: usize) {
        let mut clients = self.slots.lock();
        let own = clients.iter_mut().find(|client| Arc::ptr_eq(&client.evict, &self.evict));
        let Some(own) = own.filter(|own| !own.peer.operator) else { return };
        own.reply_bytes = reply_bytes;
        // This client is spared, so a single reply is always allowed, even if it exceeds the limit.
        while clients.iter().map(|client| client.reply_bytes).sum::<usize>() > self.slots.settings.reply_bytes_of_others
            && evict_one(&mut clients, &self.evict, |client| client.reply_bytes)
        {}
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.slots.lock().retain(|client| !Arc::ptr_eq(&client.evict, &self.evict));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::task::{Context, Poll, Waker};

    fn slots() -> Arc<Slots> {
        Slots::new(&Settings::default())
    }

    fn of(uid: u32) -> Peer {
        Peer { uid, operator: false }
    }

    fn is_evicted(slot: &Slot) -> bool {
        let future = std::pin::pin!(slot.evicted());
        future.poll(&mut Context::from_waker(Waker::noop())) == Poll::Ready(())
    }

    #[test]
    fn a_user_without_a_connection_always_gets_one_from_the_user_with_the_most() {
        let slots = slots();
        let three: Vec<Slot> =
            (1..=3).flat_map(|uid| (0..16).map(move |_| uid)).filter_map(|uid| slots.take(of(uid))).collect();
        assert_eq!(three.len(), 48, "three users have all slots");
        let others: Vec<Slot> = (100..145).map(|uid| slots.take(of(uid)).unwrap()).collect();
        assert_eq!(three.iter().filter(|slot| !is_evicted(slot)).count(), 3, "each keeps one");
        assert!(!is_evicted(&three[31]), "its newest one");
        assert!(others.iter().all(|slot| !is_evicted(slot)));
    }

    #[test]
    fn a_user_has_a_limited_number_of_connections_and_takes_no_more_than_a_fair_share() {
        let slots = slots();
        let first: Vec<Slot> = (0..20).filter_map(|_| slots.take(of(1))).collect();
        assert_eq!(first.len(), 16);
        let all: Vec<Slot> =
            (2..=3).flat_map(|uid| (0..16).map(move |_| uid)).filter_map(|uid| slots.take(of(uid))).collect();
        let fourth: Vec<Slot> = (0..100).filter_map(|_| slots.take(of(4))).collect();
        // Once a user has more connections than the others, a new one evicts that user's own.
        let kept = |slots: &[Slot]| slots.iter().filter(|slot| !is_evicted(slot)).count();
        assert_eq!((kept(&first) + kept(&all), kept(&fourth)), (35, 13));
    }

    #[tokio::test]
    async fn a_user_waits_for_its_own_calls_only() {
        let slots = slots();
        let root = Peer { uid: 0, operator: true };
        let all = [of(1), root, of(1), of(2), root].map(|peer| slots.take(peer).unwrap());
        let waits =
            |slot: &Slot| std::pin::pin!(slot.turn()).poll(&mut Context::from_waker(Waker::noop())).is_pending();
        let under_way = (all[0].turn().await, all[1].turn().await);
        assert_eq!(all[2..].iter().map(waits).collect::<Vec<_>>(), [true, false, false]);
        drop(under_way);
        assert!(!waits(&all[2]));
    }

    #[test]
    fn other_users_never_take_an_operators_slot() {
        let slots = slots();
        let all: Vec<Slot> = (0..100).filter_map(|uid| slots.take(of(uid))).collect();
        let operators: Vec<Slot> = (0..100).filter_map(|_| slots.take(Peer { uid: 0, operator: true })).collect();
        assert_eq!(operators.len(), 64);
        assert!(all.len() == 100 && !operators.iter().any(is_evicted));
    }

    #[test]
    fn clients_with_unread_replies_lose_their_connections_when_replies_need_too_much_memory() {
        let settings = Settings { reply_bytes_of_others: 100, ..Settings::default() };
        let slots = Slots::new(&settings);
        let slow: Vec<Slot> = (0..5).map(|_| slots.take(of(1)).unwrap()).collect();
        slow.iter().for_each(|slot| slot.set_unread_bytes(20));
        let reader = slots.take(of(2)).unwrap();
        reader.set_unread_bytes(30);
        assert_eq!(slow.iter().map(is_evicted).collect::<Vec<_>>(), [true, true, false, false, false]);
        // A reply above the limit is sent nevertheless.
        reader.set_unread_bytes(1000);
        assert!(!is_evicted(&reader) && slow.iter().skip(2).all(is_evicted));
    }

    #[test]
    fn one_member_of_the_group_keeps_no_other_out_and_all_do_not_keep_root_out() {
        let slots = slots();
        let take_all = |uid| Vec::from_iter((0..100).filter_map(|_| slots.take(Peer { uid, operator: true })));
        let taken = [70_001, 70_002, 70_003, 0].map(take_all);
        assert_eq!(taken.each_ref().map(Vec::len), [64, 64, 0, 64]);
    }
}
