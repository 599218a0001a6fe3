//! The header value that tells the application who calls it, formatted once per connection.

use causeway_model::SpiffeId;
use http::HeaderValue;
use std::sync::OnceLock;

/// The value for one caller, with the server's identity that it names.
#[derive(Debug, Default)]
pub(crate) struct IdentityHeader(OnceLock<(SpiffeId, Option<HeaderValue>)>);

impl IdentityHeader {
    /// The value for a request to `own`. `caller` must always be the same.
    pub(crate) fn get(&self, own: &SpiffeId, caller: &SpiffeId) -> Option<HeaderValue> {
        let format = || HeaderValue::from_str(&format!("By={own};URI={caller}")).ok();
        let (named, value) = self.0.get_or_init(|| (own.clone(), format()));
        if named == own { value.clone() } else { format() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_value_follows_the_servers_identity() {
        let id = |account| format!("spiffe://iad.mesh/ns/shop/sa/{account}").parse().unwrap();
        let header = IdentityHeader::default();
        let caller = id("web");
        for own in [id("pay"), id("pay"), id("orders")] {
            assert_eq!(header.get(&own, &caller).unwrap(), format!("By={own};URI={caller}"));
        }
    }
}
