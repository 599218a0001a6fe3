//! Yes, no, and what cannot be told (the strong logic of Kleene).

/// Whether something holds. `and` is the minimum, `or` the maximum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Tristate {
    /// It does not.
    No,
    /// It may.
    Maybe,
    /// It does.
    Yes,
}

impl From<bool> for Tristate {
    fn from(holds: bool) -> Self {
        if holds { Self::Yes } else { Self::No }
    }
}

impl Tristate {
    /// Yes if it `holds`, else maybe if it `could`.
    pub(super) fn of(holds: bool, could: impl FnOnce() -> bool) -> Self {
        if holds {
            Self::Yes
        } else if could() {
            Self::Maybe
        } else {
            Self::No
        }
    }

    /// Whether all hold.
    pub(super) fn all(parts: impl IntoIterator<Item = Self>) -> Self {
        let mut least = Self::Yes;
        for part in parts {
            least = least.min(part);
            if least == Self::No {
                break;
            }
        }
        least
    }

    /// Whether one holds.
    pub(super) fn any(parts: impl IntoIterator<Item = Self>) -> Self {
        let mut most = Self::No;
        for part in parts {
            most = most.max(part);
            if most == Self::Yes {
                break;
            }
        }
        most
    }
}
