//! Checks the gateway's certificate and the seal key.

use causeway_api::CheckResult;
use causeway_api::check::{failed, ok, warning};
use causeway_api::text::format_rough_duration;
use causeway_gateway_state::node::SealKeyStore;
use causeway_identity::SealKey;
use causeway_model::GatewayRole;
use std::fmt::Display;
use std::time::{Duration, SystemTime};

/// How long a renewal may be overdue before it is reported.
const RENEWAL_GRACE: Duration = Duration::from_secs(10 * 60);

const SVID_CHECK: &str = "gateway certificate";
const SEAL_KEY_CHECK: &str = "seal key";

/// Issue, renewal and expiry times of this gateway's SVID.
#[derive(Clone, Copy, Debug)]
pub(super) struct SvidValidity {
    pub(super) issued: SystemTime,
    pub(super) renew_at: SystemTime,
    pub(super) not_after: SystemTime,
}

/// Checks this gateway's SVID.
pub(super) fn gateway_svid(validity: SvidValidity, now: SystemTime) -> CheckResult {
    let fix = "see `journalctl -u causeway-gateway` for why renewal fails: a gateway needs the \
        seal key to sign its own certificate, and a forwarder needs a signing gateway; also check \
        the clock";
    let Ok(left) = validity.not_after.duration_since(now) else {
        let seen = format!("expired {} ago", age(validity.not_after, now));
        return failed(SVID_CHECK, seen, "it was not renewed in time", fix);
    };
    let seen = format!("expires in {}", format_rough_duration(left));
    let lifetime = validity.not_after.duration_since(validity.issued).unwrap_or_default();
    let late = now.duration_since(validity.renew_at).unwrap_or_default();
    if late > RENEWAL_GRACE && left < lifetime / 6 {
        let cause = format!(
            "renewal has been failing for {}: this gateway will soon be refused",
            format_rough_duration(late)
        );
        return failed(SVID_CHECK, seen, cause, fix);
    }
    if late > RENEWAL_GRACE {
        return warning(
            SVID_CHECK,
            seen,
            format!("renewal has been overdue for {}", format_rough_duration(late)),
            fix,
        );
    }
    ok(SVID_CHECK, seen)
}

/// Checks whether this gateway can sign. `refused` is the reason if it cannot.
pub(super) fn seal_key(
    role: GatewayRole,
    key: Option<&SealKey>,
    refused: Option<&impl Display>,
) -> CheckResult {
    match (role, refused) {
        (GatewayRole::Forwarder, _) => {
            ok(SEAL_KEY_CHECK, "not needed: forwarders do not sign certificates")
        }
        (GatewayRole::Gateway, None) => {
            ok(SEAL_KEY_CHECK, "present, and decrypts the certificate authority's key")
        }
        (GatewayRole::Gateway, Some(cause)) => {
            let seen = if key.is_some() {
                "present, but does not decrypt the certificate authority's key"
            } else {
                "missing"
            };
            let fix = "copy seal.key from the data directory of another gateway in the cluster and \
                pass it with --seal-key-file; until then, sidecars can join and renew only at the \
                other gateways";
            failed(SEAL_KEY_CHECK, seen, cause.to_string(), fix)
        }
    }
}

/// Reports a key file that the gateway could not update after a rotation.
pub(super) fn old_seal_key_file(store: &SealKeyStore) -> CheckResult {
    let [old, new] = [store.key_file(), store.rotated_file()].map(|path| path.display());
    let fix = format!("copy {new} to {old}, and to wherever that file comes from");
    let cause = "new backups cannot be restored with this file";
    warning("seal key file", format!("{old} lacks the current key"), cause, fix)
}

fn age(then: SystemTime, now: SystemTime) -> String {
    format_rough_duration(now.duration_since(then).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_api::CheckState;

    const HOUR: Duration = Duration::from_secs(3600);

    #[test]
    fn an_overdue_renewal_is_reported() {
        let minute = Duration::from_secs(60);
        let issued = SystemTime::now();
        let validity =
            SvidValidity { issued, renew_at: issued + 16 * HOUR, not_after: issued + 24 * HOUR };
        let check = |after: Duration| gateway_svid(validity, issued + after);
        assert_eq!(check(4 * HOUR).state, CheckState::Ok);
        assert_eq!(check(16 * HOUR + minute).state, CheckState::Ok, "a renewal takes a moment");
        assert_eq!(check(18 * HOUR).state, CheckState::Warning);
        assert_eq!(
            check(20 * HOUR + minute).state,
            CheckState::Failed,
            "five sixths of its life are over"
        );
        let gone = check(27 * HOUR);
        assert_eq!((gone.state.as_str(), gone.seen.as_str()), ("failed", "expired 3 hours ago"));
    }

    #[test]
    fn a_forwarder_needs_no_seal_key() {
        let none: Option<&String> = None;
        let wrong = Some("it is the key of another cluster".to_owned());
        let key = SealKey::generate().unwrap();
        assert_eq!(seal_key(GatewayRole::Forwarder, None, wrong.as_ref()).state, CheckState::Ok);
        assert_eq!(seal_key(GatewayRole::Gateway, Some(&key), none).state, CheckState::Ok);
        let check = seal_key(GatewayRole::Gateway, None, wrong.as_ref());
        assert_eq!((check.state.as_str(), check.seen.as_str()), ("failed", "missing"));
        assert_eq!(check.cause, wrong);
    }
}
