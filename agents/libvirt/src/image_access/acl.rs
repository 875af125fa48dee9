//! Adds an entry to a file's ACL that lets one user read and write it, and gives nobody else anything.
//!
//! The kernel shows an ACL as an extended attribute: that of NFS 4 in the protocol's own encoding (RFC 8881, 6.2.1), and
//! a POSIX ACL as in `linux/posix_acl_xattr.h`.

use rustix::fs::{XattrFlags, getxattr, setxattr};
use rustix::io::Errno;
use std::io;
use std::path::Path;

const NFS4: &str = "system.nfs4_acl";
const POSIX: &str = "system.posix_acl_access";
/// The kernel's limit for an extended attribute.
const LONGEST: usize = 65536;

/// Adds the entry unless it is there, and reads it back, because a server may accept an ACL without storing it.
pub(super) fn grant(file: &Path, user: u32, mode: u16) -> io::Result<()> {
    let read = |name| {
        let mut value = vec![0; LONGEST];
        let length = getxattr(file, name, &mut value[..])?;
        value.truncate(length);
        Ok::<_, Errno>(value)
    };
    let write = |name, value: &[u8]| setxattr(file, name, value, XattrFlags::empty());
    let malformed = || io::Error::other("its ACL is empty or malformed");
    let is_granted = match read(NFS4) {
        Err(Errno::OPNOTSUPP | Errno::NODATA) => {
            let current = || match read(POSIX) {
                Err(Errno::NODATA) => Ok(Posix::of_mode(mode)),
                value => Posix::parse(&value?).ok_or_else(malformed),
            };
            let before = current()?;
            before.allows(user) || {
                write(POSIX, &before.with(user).encode())?;
                current()?.allows(user)
            }
        }
        value => {
            let before = Nfs4::parse(&value?).ok_or_else(malformed)?;
            before.allows(user) || {
                write(NFS4, &before.with(user).encode())?;
                let after = Nfs4::parse(&read(NFS4)?).ok_or_else(malformed)?;
                // A server that answers with names instead of numbers would get another entry at each start.
                if after.repeats_first_entry() {
                    write(NFS4, &before.encode())?;
                }
                after.allows(user)
            }
        }
    };
    if is_granted { Ok(()) } else { Err(io::Error::other("the server does not show the new entry")) }
}

/// The entries of an NFS 4 ACL. The first one that mentions a right decides.
#[derive(Debug, PartialEq, Eq)]
struct Nfs4(Vec<Ace>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Ace {
    kind: u32,
    flags: u32,
    rights: u32,
    who: Vec<u8>,
}

impl Nfs4 {
    const ALLOW: u32 = 0;
    /// `READ_DATA`, `WRITE_DATA` and `APPEND_DATA`.
    const DATA: u32 = 0x7;
    /// `READ_ATTRIBUTES`, `READ_ACL` and `SYNCHRONIZE`.
    const BASICS: u32 = 0x12_0080;

    /// `None` also without entries: a server that has no ACLs may answer so, and one entry would then replace the mode.
    fn parse(mut bytes: &[u8]) -> Option<Self> {
        fn word(bytes: &mut &[u8]) -> Option<u32> {
            let (first, rest) = bytes.split_first_chunk()?;
            *bytes = rest;
            Some(u32::from_be_bytes(*first))
        }
        let mut entries = Vec::new();
        for _ in 0..word(&mut bytes)? {
            let (kind, flags, rights) = (word(&mut bytes)?, word(&mut bytes)?, word(&mut bytes)?);
            let length = usize::try_from(word(&mut bytes)?).ok()?;
            entries.push(Ace { kind, flags, rights, who: bytes.get(..length)?.to_vec() });
            bytes = bytes.get(length.next_multiple_of(4)..)?;
        }
        (!entries.is_empty()).then_some(Self(entries))
    }

    fn encode(&self) -> Vec<u8> {
        let count = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
        let mut bytes = count(self.0.len()).to_be_bytes().to_vec();
        for Ace { kind, flags, rights, who } in &self.0 {
            bytes.extend([*kind, *flags, *rights, count(who.len())].into_iter().flat_map(u32::to_be_bytes));
            bytes.extend(who);
            bytes.resize(bytes.len().next_multiple_of(4), 0);
        }
        bytes
    }

    fn allows(&self, user: u32) -> bool {
        // Linux's server may first deny the user a right that does not matter here, such as to execute.
        let mut own = self.0.iter().filter(|entry| entry.flags == 0 && entry.who == user.to_string().as_bytes());
        let first = own.find(|entry| entry.rights & Self::DATA != 0);
        first.is_some_and(|entry| entry.kind == Self::ALLOW && entry.rights & Self::DATA == Self::DATA)
    }

    fn with(&self, user: u32) -> Self {
        let new = Ace { kind: Self::ALLOW, flags: 0, rights: Self::DATA | Self::BASICS, who: user.to_string().into() };
        let others = self.0.iter().filter(|entry| entry.flags != 0 || entry.who != new.who).cloned();
        Self(std::iter::once(new.clone()).chain(others).collect())
    }

    fn repeats_first_entry(&self) -> bool {
        self.0.split_first().is_some_and(|(first, rest)| rest.contains(first))
    }
}

/// The entries of a POSIX ACL, each with its tag, id and permissions. The kernel wants them sorted.
#[derive(Debug, PartialEq, Eq)]
struct Posix(Vec<(u16, u32, u16)>);

impl Posix {
    const VERSION: [u8; 4] = 2_u32.to_le_bytes();
    const OWNER: u16 = 0x01;
    const USER: u16 = 0x02;
    const OWNING_GROUP: u16 = 0x04;
    const MASK: u16 = 0x10;
    const OTHER: u16 = 0x20;
    const NO_ID: u32 = u32::MAX;
    const READ_WRITE: u16 = 0o6;

    fn of_mode(mode: u16) -> Self {
        let classes = [(Self::OWNER, 6), (Self::OWNING_GROUP, 3), (Self::OTHER, 0)];
        Self(classes.map(|(tag, shift)| (tag, Self::NO_ID, (mode >> shift) & 0o7)).into())
    }

    fn parse(bytes: &[u8]) -> Option<Self> {
        let (entries, []) = bytes.strip_prefix(&Self::VERSION)?.as_chunks::<8>() else { return None };
        let entry = |&[t0, t1, p0, p1, id @ ..]: &[u8; 8]| {
            (u16::from_le_bytes([t0, t1]), u32::from_le_bytes(id), u16::from_le_bytes([p0, p1]))
        };
        Some(Self(entries.iter().map(entry).collect()))
    }

    fn encode(&self) -> Vec<u8> {
        let mut bytes = Self::VERSION.to_vec();
        for (tag, id, permissions) in &self.0 {
            bytes.extend([*tag, *permissions].into_iter().flat_map(u16::to_le_bytes).chain(id.to_le_bytes()));
        }
        bytes
    }

    /// The limit for all entries except those of the owner and of other users.
    fn mask(&self) -> u16 {
        self.0.iter().find(|(tag, ..)| *tag == Self::MASK).map_or(0o7, |(.., permissions)| *permissions)
    }

    fn allows(&self, user: u32) -> bool {
        let is_enough = |permissions: u16| permissions & self.mask() & Self::READ_WRITE == Self::READ_WRITE;
        self.0.iter().any(|&(tag, id, permissions)| (tag, id) == (Self::USER, user) && is_enough(permissions))
    }

    /// The mask may have to grow, so the other entries lose what it has kept from them so far.
    fn with(&self, user: u32) -> Self {
        let (mut entries, mut mask) = (vec![(Self::USER, user, Self::READ_WRITE)], Self::READ_WRITE);
        for &(tag, id, permissions) in &self.0 {
            if matches!(tag, Self::OWNER | Self::OTHER) {
                entries.push((tag, id, permissions));
            } else if tag != Self::MASK && (tag, id) != (Self::USER, user) {
                entries.push((tag, id, permissions & self.mask()));
                mask |= permissions & self.mask();
            }
        }
        entries.push((Self::MASK, Self::NO_ID, mask));
        entries.sort_unstable();
        Self(entries)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_wider_mask_gives_nobody_else_anything() {
        let none = Posix::NO_ID;
        // User 7 and the group had access until `chmod 600`.
        let before = Posix(vec![(1, none, 6), (2, 7, 6), (2, 9, 6), (4, none, 4), (0x10, none, 0), (0x20, none, 0)]);
        assert!(!before.allows(9));
        let after = before.with(9);
        assert_eq!(after.0, [(1, none, 6), (2, 7, 0), (2, 9, 6), (4, none, 0), (0x10, none, 6), (0x20, none, 0)]);
        assert!(after.allows(9) && !after.allows(7));
    }

    #[test]
    fn the_users_of_two_hosts_both_keep_their_entries() {
        let posix = Posix::parse(&Posix::of_mode(0o640).with(107).with(64055).encode()).expect("an ACL");
        assert!(posix.allows(107) && posix.allows(64055) && posix.0.contains(&(4, Posix::NO_ID, 4)));

        let owner = b"\0\0\0\x01\0\0\0\0\0\0\0\0\0\x16\x01\x87\0\0\0\x06OWNER@\0\0";
        let before = Nfs4::parse(owner).expect("an ACL");
        assert_eq!(before.encode(), owner);
        let after = Nfs4::parse(&before.with(107).with(64055).with(107).encode()).expect("an ACL");
        assert!(after.allows(107) && after.allows(64055) && !after.allows(10) && !before.allows(107));
        assert_eq!((after.0.len(), after.0.last()), (3, before.0.last()));
    }

    #[test]
    fn an_empty_acl_is_not_extended() {
        assert_eq!([Nfs4::parse(&[0; 4]), Nfs4::parse(&[])], [None, None]);
    }

    proptest! {
        #[test]
        fn no_answer_of_a_server_causes_a_panic(tail in prop::collection::vec(prop_oneof![0..6_u8, any::<u8>()], 0..64)) {
            let _ = Nfs4::parse(&[&[0, 0, 0, 2], &tail[..]].concat()).map(|acl| acl.with(7).encode());
            let _ = Posix::parse(&[&Posix::VERSION, &tail[..]].concat()).map(|acl| acl.with(7).encode());
        }
    }
}
