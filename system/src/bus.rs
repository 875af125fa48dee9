//! Receives the signals of systemd and logind from the system's D-Bus. All calls block.

use std::convert::Infallible;
use std::io;
use systemd::bus::{Bus, Message};

const SYSTEMD: &str = "org.freedesktop.systemd1";
/// How long the bus or a service may take to answer, in microseconds.
const ANSWER_WITHIN_US: u64 = 10_000_000;

/// Makes a call, and returns its reply.
///
/// # Errors
/// When the service refuses it, or does not answer in time.
pub fn call(request: &mut Message) -> io::Result<Message> {
    request.call(ANSWER_WITHIN_US).map_err(|error| io::Error::other(error.to_string()))
}

/// Connects to the bus, and asks for the signals that match this rule.
///
/// # Errors
/// When there is no bus, or it refuses the rule.
pub fn subscribe(rule: &str) -> systemd::Result<Bus> {
    const BUS: &str = "org.freedesktop.DBus";
    let mut bus = Bus::open_system()?;
    let mut request = bus.new_method_call(BUS, "/org/freedesktop/DBus", BUS, "AddMatch")?;
    request.append(format!("type='signal',{rule}").as_str())?;
    call(&mut request)?;
    Ok(bus)
}

/// Waits for the next message.
///
/// # Errors
/// When the connection is lost.
pub fn receive(bus: &mut Bus) -> systemd::Result<Message> {
    loop {
        match bus.process()? {
            Some(Some(message)) => return Ok(message),
            Some(None) => {}
            None => drop(bus.wait(None)?),
        }
    }
}

/// The object path of a unit, escaped as systemd does it. Signals use the unit's id, and not an alias.
#[must_use]
pub fn unit_path(id: &str) -> String {
    let plain = |at: usize, byte: u8| byte.is_ascii_alphabetic() || (at > 0 && byte.is_ascii_digit());
    let escape = |(at, byte)| if plain(at, byte) { char::from(byte).to_string() } else { format!("_{byte:02x}") };
    format!("/org/freedesktop/systemd1/unit/{}", id.bytes().enumerate().map(escape).collect::<String>())
}

/// Calls `changed` with the [`unit_path`] of each unit that changes. The first call has `None`, which means that any
/// unit may have changed before the subscription.
///
/// # Errors
/// It returns only when the bus cannot be reached any more.
pub fn follow_units(mut changed: impl FnMut(Option<&str>)) -> systemd::Result<Infallible> {
    let mut bus = subscribe(&format!("sender='{SYSTEMD}',member='PropertiesChanged',arg0='{SYSTEMD}.Unit'"))?;
    // systemd sends these signals only while a client has subscribed with it too.
    let manager = "org.freedesktop.systemd1.Manager";
    call(&mut bus.new_method_call(SYSTEMD, "/org/freedesktop/systemd1", manager, "Subscribe")?)?;
    changed(None);
    loop {
        if let Some(path) = receive(&mut bus)?.path() {
            changed(Some(&String::from_utf8_lossy(path.to_bytes())));
        }
    }
}
