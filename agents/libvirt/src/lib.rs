//! The parsers of the agent: for calls from the daemon ([`wire`]), and for the arguments of emulators
//! ([`emulator`]). They are in a library so that the fuzz targets need no libvirt.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

pub mod wire;

pub use belay_system::emulator;
