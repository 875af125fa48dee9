//! The thread that reads and writes ballots and claims.
//!
//! There is only one, so that a write of an abandoned attempt can never overtake that of a later one.

use super::threads::Service;
use crate::votes::Votes;
use belay_proto::witness::service::News;
use belay_proto::witness::vote::{Call, Place};
use belay_system::lock;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

/// The witness stays open, because on NFS an open can wait for a dead host. A drained host closes it after this pause,
/// so that the storage can be unmounted.
const CLOSE_AFTER: Duration = Duration::from_secs(1);
/// How often the thread checks that the file which it has open is still the witness.
const VERIFY_EVERY: Duration = Duration::from_secs(10);

pub(super) fn serve(service: &Service, orders: &Receiver<(u64, Box<Place>, Call)>) {
    let mut open: Option<(Place, Votes, Instant)> = None;
    loop {
        let (id, place, call) = match orders.recv_timeout(CLOSE_AFTER) {
            Ok(order) => order,
            Err(RecvTimeoutError::Disconnected) => return,
            Err(RecvTimeoutError::Timeout) => {
                let wanted = lock(&service.wanted).clone();
                if !wanted.writes || wanted.setup.is_none_or(|setup| setup.vote.is_none()) {
                    open = None;
                }
                continue;
            }
        };
        let kept = open.take().filter(|(known, ..)| known.witness == place.witness);
        let opened =
            kept.map_or_else(|| Votes::open(&place).map(|it| (it, Instant::now())), |(_, it, at)| Ok((it, at)));
        let (result, opened) = match opened {
            Ok((votes, verified)) => (votes.call(&place, &call), Some((votes, verified))),
            Err(fault) => (Err(fault), None),
        };
        let has_worked = result.is_ok();
        service.tell(News::Vote { id, result });
        open = match opened {
            Some((votes, verified)) if has_worked && verified.elapsed() < VERIFY_EVERY => {
                Some((*place, votes, verified))
            }
            Some((votes, _)) if has_worked && votes.is_current(&place) => Some((*place, votes, Instant::now())),
            _ => None,
        };
    }
}
