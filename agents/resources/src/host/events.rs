//! Wakes threads when addresses, links, mounts or systemd units change. An event carries no data; it only tells the
//! listener to probe again.

use super::has_systemd;
use crate::log;
use belay_system::{Waker, bus, lock};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::socket::{AddressFamily, MsgFlags, NetlinkAddr, SockFlag, SockProtocol, SockType, bind, recv, socket};
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Topic {
    Network,
    Mounts,
    /// The unit with this path on D-Bus.
    Unit(String),
}

impl Topic {
    pub(crate) fn unit(name: &str) -> Self {
        Self::Unit(bus::unit_path(name))
    }
}

#[derive(Clone, Default)]
pub(crate) struct Events(Arc<Mutex<Vec<Listener>>>);

type Listener = (Topic, Weak<Waker>);

impl Events {
    pub(crate) fn start() -> io::Result<Self> {
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        let netlink = socket(AddressFamily::Netlink, SockType::Raw, flags, SockProtocol::NetlinkRoute)?;
        let groups = libc::RTMGRP_LINK | libc::RTMGRP_IPV4_IFADDR | libc::RTMGRP_IPV6_IFADDR;
        bind(netlink.as_raw_fd(), &NetlinkAddr::new(0, groups as u32))?;
        let mounts = belay_system::mounts::changes()?;
        let events = Self::default();
        let (of_kernel, of_systemd) = (events.clone(), events.clone());
        std::thread::spawn(move || of_kernel.follow_kernel(&netlink, &mounts));
        if has_systemd() {
            std::thread::spawn(move || of_systemd.follow_systemd());
        }
        Ok(events)
    }

    /// Wakes `waker` at each event of the topic, until the waker is dropped.
    pub(crate) fn listen(&self, topic: Topic, waker: &Arc<Waker>) {
        let mut listeners = lock(&self.0);
        listeners.retain(|(_, waker)| waker.strong_count() > 0);
        listeners.push((topic, Arc::downgrade(waker)));
    }

    fn wake(&self, concerns: impl Fn(&Topic) -> bool) {
        let listeners = lock(&self.0);
        let concerned = listeners.iter().filter(|(topic, _)| concerns(topic));
        concerned.filter_map(|(_, waker)| waker.upgrade()).for_each(|waker| waker.wake());
    }

    fn follow_kernel(&self, netlink: &OwnedFd, mounts: &File) {
        loop {
            let mut polled =
                [PollFd::new(netlink.as_fd(), PollFlags::POLLIN), PollFd::new(mounts.as_fd(), PollFlags::POLLPRI)];
            let _ = poll(&mut polled, PollTimeout::NONE);
            if polled[0].any() == Some(true) {
                while recv(netlink.as_raw_fd(), &mut [0; 64], MsgFlags::empty()).is_ok() {}
                self.wake(|topic| *topic == Topic::Network);
            }
            if polled[1].any() == Some(true) {
                self.wake(|topic| *topic == Topic::Mounts);
            }
        }
    }

    fn follow_systemd(&self) {
        let mut reported = false;
        loop {
            let Err(error) = bus::follow_units(|changed| {
                self.wake(|topic| matches!(topic, Topic::Unit(unit) if changed.is_none_or(|path| path == unit)));
            });
            if !std::mem::replace(&mut reported, true) {
                log::warn(format_args!(
                    "D-Bus does not report when units stop ({error}); polling every second instead"
                ));
            }
            // Without D-Bus, fall back to polling: wake all unit listeners once a second, and try to reconnect.
            std::thread::sleep(Duration::from_secs(1));
            self.wake(|topic| matches!(topic, Topic::Unit(_)));
        }
    }
}
