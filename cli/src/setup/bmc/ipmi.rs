//! Finds the settings with which `fence_ipmilan` can log in to a BMC.

use super::login::Login;
use crate::setup::fence_agent::ensure_on;
use crate::shared::config::fence_agents;
use belay_config::edit::Attributes;
use belay_config::fence_call;
use belay_proto::fence_fault::DeviceFault;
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

/// What `ipmitool -v` prints if the BMC knows the user under another password. The agent passes that option with
/// `verbose_level=2`.
const WRONG_PASSWORD: &str = "RAKP 2 HMAC is invalid";
/// The agent prints the same error whenever ipmitool fails, so this lists the likely causes.
const LOGIN_FAILED: &str =
    "the login failed. Check the password and the user, then the address, and that IPMI over LAN is on";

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

/// Finds the arguments with which the fence agent can use the BMC of this host.
pub(super) fn arguments(login: &Login<'_>, levels: Levels, host: &str) -> Result<Attributes, String> {
    let mut cause = String::new();
    for &level in levels {
        for cipher in CIPHERS {
            let device = login.arguments(&[("lanplus", Some("1")), ("cipher", Some(cipher)), ("privlvl", level)]);
            let verbose = [&device[..], &[("verbose_level".to_owned(), "2".to_owned())]].concat();
            match fence_agents::power_by(AGENT, &verbose, host) {
                Ok(power) => return ensure_on(power, host).map(|()| device),
                // No other setting would help, and BMCs lock an account after a few failed logins.
                Err(error) if error.said.contains(WRONG_PASSWORD) => return Err(LOGIN_FAILED.to_owned()),
                Err(error)
                    if matches!(fence_call::fault(&error.said), DeviceFault::Refused | DeviceFault::NoAccess) =>
                {
                    LOGIN_FAILED.clone_into(&mut cause)
                }
                Err(error) => cause = error.to_string(),
            }
        }
    }
    Err(cause)
}
