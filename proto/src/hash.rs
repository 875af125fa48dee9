//! A hash that is the same on all hosts and in all builds.

/// The hash of no bytes.
pub const START: u64 = 0xcbf2_9ce4_8422_2325;

/// The hash of a text.
#[must_use]
pub fn of(text: &[u8]) -> u64 {
    extend(START, text)
}

/// The hash after more bytes: FNV-1a with 64 bits. It detects accidents, not attacks, because members trust each other.
#[must_use]
pub fn extend(hash: u64, bytes: &[u8]) -> u64 {
    bytes.iter().fold(hash, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3))
}

/// Hashes all that is written to it.
#[derive(Debug)]
pub struct Writer(pub u64);

impl std::io::Write for Writer {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0 = extend(self.0, bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}
