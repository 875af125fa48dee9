//! What commands show of the state. Nothing here changes it, and no decision reads it.

mod alarms;
mod checks;
mod forecast;
mod status;
mod trees;

pub(crate) use forecast::forecast;
