//! A gateway's copy of what the platform reports: which address belongs to which service or
//! instance, where instances run, and which connections its network policies allow. No I/O.
//!
//! Only the platform says who has an address. A sidecar's own claim counts only if the platform
//! gave that address to an instance with the sidecar's identity.

mod index;
mod inventory;
mod network;
mod topology;

pub use index::WorkloadAddresses;
pub use inventory::{AddressOwners, Inventory, InventoryChange, MeshOffers, NamedInstance};
pub use network::NetworkAccess;
pub use topology::{LocalCandidate, select_endpoints};

#[cfg(test)]
mod tests;
