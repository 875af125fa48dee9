//! What a fence agent is told, and what its answer means. The daemon and the commands both call agents, and must agree
//! on whether a device has said "off".

mod answer;
mod input;
mod secrets;

pub use answer::{Power, fault, power, was_already_off};
pub use input::{InputError, action, arguments, text, with_action};
pub use secrets::{FINGERPRINT, IPMITOOL_WRAPPER, Input, confirmed_certificate, input};
