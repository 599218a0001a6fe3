//! Checks whether a cluster can accept a link token, before any connection is made.

use crate::join_token::LinkToken;
use causeway_model::{ClusterName, ReasonCode};

/// Why a cluster cannot accept a link token. The messages are for operators.
#[derive(Debug, thiserror::Error)]
pub enum InviteError {
    /// The token has expired.
    #[error(
        "link token {id} of cluster {cluster} expired at unix time {expires_at}, and this \
         gateway's clock shows {now}, {} s later: create a new one there with `causeway link \
         invite`, or correct this clock",
        now.saturating_sub(*expires_at)
    )]
    Expired {
        /// The token's id.
        id: String,
        /// The issuing cluster.
        cluster: ClusterName,
        /// Expiry time, in seconds since the Unix epoch.
        expires_at: u64,
        /// This gateway's time, in seconds since the Unix epoch.
        now: u64,
    },
    /// The token is for another cluster.
    #[error(
        "link token {id} of cluster {cluster} is for cluster {invited}, but this is {own}: create \
         one there with `causeway link invite --for {own}`"
    )]
    WrongCluster {
        /// The token's id.
        id: String,
        /// The issuing cluster.
        cluster: ClusterName,
        /// The cluster that may accept it.
        invited: ClusterName,
        /// This cluster.
        own: ClusterName,
    },
    /// This cluster issued the token.
    #[error(
        "link token {id} was created by this cluster, {cluster}: run `causeway link accept` in the \
         other cluster"
    )]
    OwnToken {
        /// The token's id.
        id: String,
        /// This cluster.
        cluster: ClusterName,
    },
}

impl InviteError {
    /// Stable reason code for logs, metrics and responses.
    pub fn reason(&self) -> ReasonCode {
        match self {
            Self::Expired { .. } => ReasonCode::InviteExpired,
            Self::WrongCluster { .. } => ReasonCode::InviteForAnother,
            Self::OwnToken { .. } => ReasonCode::LinkOwnToken,
        }
    }
}

impl LinkToken {
    /// Checks that the token invites cluster `own` at `now` (seconds since the Unix epoch).
    ///
    /// # Errors
    /// The token has expired or is for another cluster.
    pub fn check_invites(&self, own: &ClusterName, now: u64) -> Result<(), InviteError> {
        let id = self.core.id_text();
        let cluster = self.core.cluster.clone();
        if now >= self.core.expires_at {
            return Err(InviteError::Expired {
                id,
                cluster,
                expires_at: self.core.expires_at,
                now,
            });
        }
        match self.for_cluster.clone().filter(|invited| invited != own) {
            Some(invited) => {
                Err(InviteError::WrongCluster { id, cluster, invited, own: own.clone() })
            }
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expired_token_names_both_times() {
        let error = InviteError::Expired {
            id: "00000000000000ff".into(),
            cluster: "phx".parse().unwrap(),
            expires_at: 1000,
            now: 4600,
        };
        let text = error.to_string();
        assert!(
            text.contains("1000") && text.contains("4600") && text.contains("3600 s later"),
            "{text}"
        );
    }
}
