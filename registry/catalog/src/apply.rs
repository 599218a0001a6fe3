//! What each command does. Every function checks everything before it changes anything, so that a refusal changes
//! nothing.

mod access;
mod attestors;
mod cluster;
mod conditional;
mod exports;
mod keys;
mod links;
mod routes;
mod services;
mod tokens;
mod trust;
mod vips;
