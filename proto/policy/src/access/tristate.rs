//! Three-valued logic (Kleene's strong logic).

/// A match result that may be unknown. AND is the minimum, OR the maximum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Tristate {
    No,
    Maybe,
    Yes,
}

impl From<bool> for Tristate {
    fn from(holds: bool) -> Self {
        if holds { Self::Yes } else { Self::No }
    }
}

impl Tristate {
    /// `Yes` if `holds`, otherwise `Maybe` if `could()`, otherwise `No`.
    pub(super) fn of(holds: bool, could: impl FnOnce() -> bool) -> Self {
        if holds {
            Self::Yes
        } else if could() {
            Self::Maybe
        } else {
            Self::No
        }
    }

    /// Short-circuiting AND.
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

    /// Short-circuiting OR.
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
