//! Real programs in network namespaces, none of them configured for the mesh: they are given a
//! name, and find it by DNS. Capture is set up as in docs/capture-and-dns.md. It needs
//! root, `ip` and `nft`; a program that is missing is skipped by its name.

mod accounts;
mod calls;
mod capture;
mod clients;
mod egress;
mod mesh;
mod names;
mod network;
mod outside;
mod plaintext;
mod redirect;
mod requests;
mod servers;
mod system_resolver;
mod vip;
