//! A witness, to which anybody with access to the shared storage can write.

pub(crate) fn read(bytes: &[u8]) {
    // Inputs are short, so repeat them until they fill the header and the first heartbeats.
    let filled: Vec<u8> = bytes.iter().cycle().take(4 * 4096).copied().collect();
    for witness in [bytes, &filled] {
        assert_eq!(belay_witness::fuzzing::records_in(witness), 0, "a record was accepted without the key");
    }
    assert!(belay_witness::fuzzing::kinds_if_signed(bytes) <= 1, "a record was read as two kinds");
}
