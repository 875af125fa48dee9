//! A client of `belay-proto` and `belay-config` that was written against the last release still compiles and works.
//! `tests/release/build client` runs it with that release.

#![allow(clippy::unwrap_used)]

#[path = "../../tests/release/client.rs"]
mod client;

#[test]
fn the_client_of_the_last_release_works() {
    client::main();
}
