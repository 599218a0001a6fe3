//! Simulates the balancer in virtual time against endpoints with latencies and failures. A failing
//! test prints its seed.

mod ejection;
mod evacuation;
mod fleet;
mod overflow;
mod spill;
mod steady;
mod world;
