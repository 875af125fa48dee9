//! A raw packet socket for Ethernet frames of one type. It uses `libc` directly, because `nix` can neither build the
//! address of such a socket nor set its options.

#![allow(unsafe_code)]

use nix::errno::Errno;
use nix::sys::socket::{AddressFamily, MsgFlags, SockFlag, SockType, recv, send, socket};
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};

/// A peer or gateway is considered silent after this many rounds without an answer. Counting rounds instead of seconds
/// avoids blaming the network after the daemon itself was stalled.
pub(super) const SILENT_ROUNDS: u32 = 5;

pub(super) type Mac = [u8; 6];

pub(super) const BROADCAST: Mac = [0xff; 6];
const HEADER: usize = 14;
const FRAME_MIN: usize = 60;
/// The most frames that are read in one round, which limits the cost of a flood.
const FRAMES_A_ROUND_MAX: usize = 512;

pub(super) fn parse_mac(text: &str) -> Option<Mac> {
    text.split(':').map(|byte| u8::from_str_radix(byte, 16).ok()).collect::<Option<Vec<_>>>()?.try_into().ok()
}

/// The interface, source address and VLAN with which this host sends into a network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Egress {
    pub(super) index: i32,
    pub(super) mac: Mac,
    pub(super) vlan: Option<u16>,
    /// Whether to bind with `ETH_P_ALL`. Only such a socket sees a frame's VLAN tag, and gets the frame before a bridge
    /// or macvtap device above consumes it.
    pub(super) needs_all_types: bool,
}

/// What has arrived since the last round.
#[derive(Default)]
pub(super) struct Received {
    /// The sender and the payload of each frame.
    pub(super) frames: Vec<(Mac, Vec<u8>)>,
    /// Frames were dropped or left unread, so a missing one proves nothing.
    pub(super) is_flooded: bool,
}

pub(super) struct PacketSocket {
    socket: OwnedFd,
    egress: Egress,
    ether_type: u16,
}

impl PacketSocket {
    /// Opens a socket whose kernel filter accepts only frames with the `wanted` bytes at these offsets of the payload.
    pub(super) fn open(egress: Egress, ether_type: u16, wanted: &[(u32, [u8; 4])]) -> io::Result<Self> {
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        let wire = Self { socket: socket(AddressFamily::Packet, SockType::Raw, flags, None)?, egress, ether_type };
        let mut filter = filter(ether_type, egress.vlan, wanted);
        let program = libc::sock_fprog { len: filter.len() as u16, filter: filter.as_mut_ptr() };
        wire.set(libc::SOL_SOCKET, libc::SO_ATTACH_FILTER, &program)?;
        // This avoids copying each frame that a guest sends. Kernels before 4.20 lack the option, which is harmless.
        let _ = wire.set(libc::SOL_PACKET, libc::PACKET_IGNORE_OUTGOING, &1_i32);
        let address = libc::sockaddr_ll {
            sll_family: libc::AF_PACKET as u16,
            sll_protocol: if egress.needs_all_types { libc::ETH_P_ALL as u16 } else { ether_type }.to_be(),
            sll_ifindex: egress.index,
            sll_hatype: 0,
            sll_pkttype: 0,
            sll_halen: 0,
            sll_addr: [0; 8],
        };
        let (socket, length) = (wire.socket.as_raw_fd(), size_of_val(&address) as u32);
        // SAFETY: the pointer and the length describe `address`.
        Errno::result(unsafe { libc::bind(socket, (&raw const address).cast(), length) })?;
        Ok(wire)
    }

    fn set<T>(&self, level: i32, option: i32, value: &T) -> nix::Result<i32> {
        let (socket, value) = (self.socket.as_raw_fd(), std::ptr::from_ref(value).cast());
        // SAFETY: the pointer and the length describe `value`, which the kernel only reads.
        Errno::result(unsafe { libc::setsockopt(socket, level, option, value, size_of::<T>() as u32) })
    }

    /// Sends a frame. Errors are ignored, because the effect is the same as if the network had lost it.
    pub(super) fn send(&self, target: Mac, payload: &[u8]) {
        let tag = self.egress.vlan.map(|vlan| [[0x81, 0], vlan.to_be_bytes()].concat()).unwrap_or_default();
        let mut frame = [&target[..], &self.egress.mac, &tag, &self.ether_type.to_be_bytes(), payload].concat();
        frame.resize(frame.len().max(FRAME_MIN + tag.len()), 0);
        let _ = send(self.socket.as_raw_fd(), &frame, MsgFlags::empty());
    }

    /// Reads the frames that have arrived. The kernel has already stripped their VLAN tags.
    pub(super) fn receive(&self) -> Received {
        let (socket, mut buffer, mut frames) = (self.socket.as_raw_fd(), [0; FRAME_MIN], Vec::new());
        for _ in 0..FRAMES_A_ROUND_MAX {
            let Ok(length) = recv(socket, &mut buffer, MsgFlags::empty()) else { break };
            frames.extend(buffer[6..].first_chunk().copied().zip(buffer.get(HEADER..length).map(<[u8]>::to_vec)));
        }
        let mut counts = libc::tpacket_stats { tp_packets: 0, tp_drops: 0 };
        let (pointer, mut length) = ((&raw mut counts).cast(), size_of_val(&counts) as u32);
        // SAFETY: the pointer and the length describe `counts`.
        unsafe { libc::getsockopt(socket, libc::SOL_PACKET, libc::PACKET_STATISTICS, pointer, &raw mut length) };
        Received { is_flooded: counts.tp_drops > 0 || frames.len() == FRAMES_A_ROUND_MAX, frames }
    }
}

/// Builds a classic BPF program that drops a frame at the first mismatch.
fn filter(ether_type: u16, vlan: Option<u16>, wanted: &[(u32, [u8; 4])]) -> Vec<libc::sock_filter> {
    let step = |code: u32, jt, k| libc::sock_filter { code: code as u16, jt, jf: 0, k };
    let compare = |size, offset, value| {
        let load = step(libc::BPF_LD | libc::BPF_ABS | size, 0, offset);
        [load, step(libc::BPF_JMP | libc::BPF_JEQ, 1, value), step(libc::BPF_RET, 0, 0)]
    };
    let mut program = compare(libc::BPF_H, 12, ether_type.into()).to_vec();
    let about_frame = |field: i32| (libc::SKF_AD_OFF + field) as u32;
    program.extend(compare(libc::BPF_W, about_frame(libc::SKF_AD_VLAN_TAG_PRESENT), vlan.is_some().into()));
    if let Some(vlan) = vlan {
        let [load, jump, refuse] = compare(libc::BPF_W, about_frame(libc::SKF_AD_VLAN_TAG), vlan.into());
        // Mask out the tag's priority bits, and compare only the VLAN id.
        program.extend([load, step(libc::BPF_ALU | libc::BPF_AND, 0, 0xfff), jump, refuse]);
    }
    for (offset, bytes) in wanted {
        program.extend(compare(libc::BPF_W, HEADER as u32 + offset, u32::from_be_bytes(*bytes)));
    }
    program.push(step(libc::BPF_RET, 0, FRAME_MIN as u32));
    program
}
