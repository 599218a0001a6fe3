//! The inbound pipeline with every kind of caller. The application's own record is the oracle.

mod auth_server;
mod closing_connections;
mod decisions;
mod model;
mod recorder;
mod seeded;
mod transfers;
mod world;
