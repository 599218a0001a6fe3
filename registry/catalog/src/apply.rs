//! Command handlers. Each validates everything before it mutates, so a refused command changes
//! nothing.

mod access;
mod attestors;
mod cluster;
mod conditional;
mod documents;
mod exports;
mod keys;
mod links;
mod routes;
mod services;
mod tokens;
mod trust;
mod vips;

pub use documents::CatalogDocument;
