//! Finds the settings with which `fence_ipmilan` can log in to a BMC.

use super::login::Login;
use crate::shared::config::fence_agents;
use belay_config::edit::Attributes;
use belay_system::program::Program;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, UdpSocket};
use std::time::Duration;

pub(crate) const AGENT: &str = "fence_ipmilan";

/// Privilege levels to try. `None` is the agent's default, `administrator`.
type Levels = &'static [Option<&'static str>];
pub(super) const DEFAULT_LEVEL: Levels = &[None];
/// An operator may switch the power, but a BMC refuses a session that asks for more than the account has. The level
/// `user` is not tried: it can read the power state, and so would pass the test without being able to fence.
pub(super) const BOTH_LEVELS: Levels = &[None, Some("operator")];

/// The IPMI cipher suites to try, the stronger one first. The one that works is stored, because a wrong one would delay
/// each later call by some seconds.
const CIPHERS: [&str; 2] = ["17", "3"];

const PORT: u16 = 623;
/// The request "Get Channel Authentication Capabilities", with which each session begins. It has no credentials.
const HELLO: [u8; 23] =
    [0x06, 0, 0xff, 0x07, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0x09, 0x20, 0x18, 0xc8, 0x81, 0, 0x38, 0x8e, 0x04, 0xb5];
/// How often that request is sent, and how long each waits for an answer.
const HELLOS: usize = 4;
const HELLO_WITHIN: Duration = Duration::from_secs(2);

/// The address of this host's BMC, as `ipmitool` reports it.
pub(super) fn local_address() -> Option<String> {
    let said = Program::new("ipmitool", Duration::from_secs(60)).args(["lan", "print"]).run().ok()?.stdout;
    let address = said.lines().find_map(|line| line.strip_prefix("IP Address  ")?.split_once(": "))?.1;
    (address != "0.0.0.0").then(|| address.to_owned())
}

/// Whether IPMI over LAN is enabled at this address.
pub(super) fn answers(login: &Login<'_>) -> bool {
    let Ok(port) = login.port.map_or(Ok(PORT), str::parse) else { return false };
    let greet = |address: IpAddr| -> io::Result<bool> {
        let socket = UdpSocket::bind(if address.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" })?;
        socket.connect((address, port))?;
        socket.set_read_timeout(Some(HELLO_WITHIN))?;
        for _ in 0..HELLOS {
            socket.send(&HELLO)?;
            match socket.recv(&mut [0; 64]) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                received => return received.map(|_| true),
            }
        }
        Ok(false)
    };
    belay_system::addresses(login.address).into_iter().any(|address| greet(address).unwrap_or(false))
}

/// Finds the arguments with which the fence agent can use the BMC.
pub(super) fn arguments(login: &Login<'_>, levels: Levels) -> Result<Attributes, String> {
    let mut said = String::new();
    for &level in levels {
        for cipher in CIPHERS {
            let device = login.arguments(&[("lanplus", Some("1")), ("cipher", Some(cipher)), ("privlvl", level)]);
            match fence_agents::power_by(AGENT, &device, "") {
                Ok(_) => return Ok(device),
                Err(error) => said = error.to_string(),
            }
        }
    }
    // The agent prints this text whenever ipmitool fails, without the reason, so list the likely causes.
    if said.contains("Unable to obtain correct plug status") {
        "the login failed. Check the password and the user, then the address, and that IPMI over LAN is on"
            .clone_into(&mut said);
    }
    Err(said)
}
