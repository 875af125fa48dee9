//! Clients of `belay-proto` and `belay-config` that were written against each release still compile and work.
//! `tests/release/build clients` runs each with its own release.

#![allow(deprecated, clippy::unwrap_used)]

#[path = "../../tests/release/clients/v0_2_0.rs"]
mod v0_2_0;
#[path = "../../tests/release/clients/v0_3_0.rs"]
mod v0_3_0;
#[path = "../../tests/release/clients/v0_4_0.rs"]
mod v0_4_0;
#[path = "../../tests/release/clients/v0_5_0.rs"]
mod v0_5_0;

#[test]
fn the_client_of_each_release_works() {
    let clients: [fn(); 4] = [v0_2_0::main, v0_3_0::main, v0_4_0::main, v0_5_0::main];
    assert_eq!(clients.len(), include_str!("../../tests/release/commits").lines().count(), "a release has no client");
    clients.into_iter().for_each(|client| client());
}
