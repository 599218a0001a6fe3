//! Runs the commands in README.md and docs/ as a reader would, and checks the pages' layout.
//! CONTRIBUTING.md describes the syntax of the code blocks.

mod chart_values;
mod coverage;
mod layout;
mod loopback;
mod page;
mod privileged;
mod terminal;
