//! The driver with an agent whose part the tests play.
