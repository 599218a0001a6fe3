//! Tests of the DNS server over loopback sockets, with a scripted upstream.

#![cfg(test)]

mod alias;
mod forward;
mod limits;
mod mesh;
mod upstream;
mod world;
