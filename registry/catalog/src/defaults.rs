//! How the cluster's [`Defaults`] are stored, and how gateways announce their setting.
//!
//! The setting is often made together with an upgrade, so it must not prevent the rollback. A new
//! command or field would. It is therefore stored as the revocation of a key that cannot exist,
//! which every release applies alike and keeps in snapshots and backups.

use crate::{Catalog, CommandBody, Reinstate, Revoke};
use causeway_model::{Defaults, RevokedSubject};

/// In place of a key's SHA-256. Present while the cluster has [`Defaults::V0_3`].
pub(crate) const MARKER: RevokedSubject = RevokedSubject::Key(*b"causeway cluster defaults = 0.3.");
/// The start of the year 9999, in seconds since the Unix epoch.
const NEVER: u64 = 253_370_764_800;
/// What a gateway with [`Defaults::V0_3`] announces with its command numbers.
pub(crate) const ANNOUNCED_NUMBER: u16 = 3003;

impl Catalog {
    /// The defaults of the cluster. A change emits [`crate::CatalogEvent::ClusterChanged`].
    pub fn defaults(&self) -> Defaults {
        if self.revoked.contains_key(&MARKER) { Defaults::V0_3 } else { Defaults::V0_2 }
    }
}

impl CommandBody {
    /// The command that changes [`Catalog::defaults`] from another value to `defaults`.
    pub fn set_defaults(defaults: Defaults) -> Self {
        match defaults {
            Defaults::V0_2 => Reinstate { subject: MARKER }.into(),
            Defaults::V0_3 => Revoke { subjects: [MARKER].into(), ends_at: NEVER }.into(),
        }
    }

    /// The inverse of [`Self::set_defaults`].
    pub(crate) fn new_defaults(&self) -> Option<Defaults> {
        match self {
            Self::Reinstate(c) if c.subject == MARKER => Some(Defaults::V0_2),
            Self::Revoke(c) if c.subjects.contains(&MARKER) => Some(Defaults::V0_3),
            _ => None,
        }
    }

    /// [`Self::announced`], with the gateway's own setting.
    pub fn announced_with(setting: Defaults) -> Vec<u16> {
        let mut numbers = Self::announced();
        match setting {
            Defaults::V0_2 => {}
            Defaults::V0_3 => numbers.push(ANNOUNCED_NUMBER),
        }
        numbers
    }
}
