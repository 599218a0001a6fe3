//! Tests of the whole state machine.

mod access;
mod attestors;
mod bounds;
mod commands;
mod evacuations;
mod federation;
mod fixture;
mod random;
mod refusals;
mod roster;
mod routes;
mod trust;
mod vips;
mod watch;
