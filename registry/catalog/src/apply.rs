//! Command handlers. Each validates everything before it mutates, so a refused command changes
//! nothing.

mod access;
mod attestors;
mod cluster;
mod conditional;
mod documents;
mod egress;
mod evacuations;
mod exports;
mod federation;
mod keys;
mod links;
mod member_links;
mod routes;
mod services;
mod tokens;
mod trust;
mod vips;

pub use documents::CatalogDocument;
