//! What a fence agent is told, and what its answer means. The daemon and the commands both call agents, and must agree
//! on whether a device has said "off".

mod answer;
mod input;

pub use answer::{Power, fault, power, was_already_off};
pub use input::{InputError, action, arguments, text, with_action};
