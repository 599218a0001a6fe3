//! Session persistence, as in the Gateway API (GEP-1619).

use super::{CookieKey, EditableHeader, RouteDuration, validate::checked};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Gives a client a token that leads its next requests to the same backend and endpoint.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(remote = "Self", default, deny_unknown_fields, rename_all = "camelCase")]
#[schemars(!remote)]
pub struct SessionPersistence {
    /// The name of the cookie or header. Defaults to one that is unique to the rule.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub session_name: Option<CookieKey>,
    /// What carries the token.
    pub r#type: SessionCarrier,
    /// The time after which a token is replaced.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub absolute_timeout: Option<RouteDuration>,
    /// Settings of the cookie.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cookie_config: Option<CookieConfig>,
}

checked!(SessionPersistence);

impl SessionPersistence {
    /// Whether the cookie outlasts the browser's session.
    pub fn is_permanent(&self) -> bool {
        self.cookie_config.is_some_and(|cookie| cookie.lifetime_type == CookieLifetime::Permanent)
    }

    fn validation_errors(&self) -> Vec<&'static str> {
        let header =
            if self.r#type == SessionCarrier::Header { self.session_name.as_ref() } else { None };
        let errors = [
            (self.is_permanent() && self.absolute_timeout.is_none())
                .then_some("a Permanent cookie needs a lifetime: set absoluteTimeout"),
            header
                .is_some_and(|name| name.as_str().parse::<EditableHeader>().is_err())
                .then_some("sessionName is a reserved header: choose another name"),
        ];
        errors.into_iter().flatten().collect()
    }
}

/// What carries a session's token.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum SessionCarrier {
    /// A cookie.
    #[default]
    Cookie,
    /// A response header, which the client repeats.
    Header,
}

/// Settings of a session's cookie.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct CookieConfig {
    /// A browser keeps a Permanent cookie for absoluteTimeout.
    pub lifetime_type: CookieLifetime,
}

/// How long a browser keeps a cookie.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum CookieLifetime {
    /// Until it closes.
    #[default]
    Session,
    /// Until it expires.
    Permanent,
}
