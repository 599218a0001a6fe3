//! Access policies: who may do what on which service. Here are the nouns; the policy crate decides by them.
//!
//! Every type is read from documents and from the registry's log alike: fields have the names of documents, and their order is the
//! layout of the log. What is read is bounded, because every sidecar that serves the service holds it and asks it at every request.

mod caller;
mod condition;
mod dry_run;
mod issuer;
mod keys;
mod list;
mod name;
mod operation;
mod path;
mod pattern;
mod stored;

pub use caller::{CallerMatch, SpiffePattern};
pub use condition::{AccessConditions, AccessHeaderName, ClaimName, ValuePattern};
pub use dry_run::DryRunRefusal;
pub use issuer::{TokenIssuer, TokenParty};
pub use keys::{IssuerKeys, JwksUri, KeySet};
pub use list::AccessList;
pub use name::{AccessTarget, PolicyName};
pub use operation::{AccessHostPattern, AccessPort, MethodName, OperationMatch};
pub use path::{GrpcPattern, PathPattern, RequestPath, RequestPathError};
pub use pattern::{DomainPattern, NamePattern};

use crate::ParseError;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;

/// Whether a policy decides, or only says how it would.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum AccessMode {
    /// It decides.
    #[default]
    Enforce,
    /// It changes nothing; what it would have refused is logged and counted.
    DryRun,
}

/// What a rule does with those that it matches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum AccessAction {
    /// It lets them, unless another rule denies.
    Allow,
    /// It refuses them, whatever other rules allow.
    Deny,
}

impl fmt::Display for AccessAction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Allow => "allow",
            Self::Deny => "deny",
        })
    }
}

/// One rule: who, what, and on which conditions. What is left out matches everybody and everything.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AccessRule {
    /// What becomes of those that it matches.
    pub action: AccessAction,
    /// The callers, any of which matches.
    #[serde(default)]
    pub from: Option<AccessList<CallerMatch, 1, { AccessRule::MAX_ENTRIES }>>,
    /// The operations, any of which matches.
    #[serde(default)]
    pub to: Option<AccessList<OperationMatch, 1, { AccessRule::MAX_ENTRIES }>>,
    /// What must hold beside that, all of it.
    #[serde(default)]
    pub when: Option<AccessConditions>,
}

impl AccessRule {
    /// The most callers, or operations, of one rule: a decision looks at each.
    pub const MAX_ENTRIES: usize = 64;
}

/// What an access policy says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessPolicy(AccessPolicyFields);

/// The rules of a policy.
type AccessRuleList = AccessList<AccessRule, 0, { AccessPolicy::MAX_RULES }>;
/// The issuers that a policy believes.
type TokenIssuerList = AccessList<TokenIssuer, 0, { AccessPolicy::MAX_ISSUERS }>;

/// The fields of a policy, as documents have them, before it is known that they fit together.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct AccessPolicyFields {
    service: AccessTarget,
    #[serde(default)]
    mode: AccessMode,
    #[serde(default, skip_serializing_if = "<[_]>::is_empty")]
    jwt: TokenIssuerList,
    #[serde(default)]
    rules: AccessRuleList,
}

impl AccessPolicy {
    /// The most rules of one policy.
    pub const MAX_RULES: usize = 64;
    /// The most issuers of tokens that one policy believes.
    pub const MAX_ISSUERS: usize = 8;
    /// The most bytes that the names, patterns, values and key sets of one policy take together, 8 for each included. A service may have
    /// [`AccessPolicy::MAX_PER_SERVICE`] policies, which is half a megabyte in every sidecar that serves it.
    pub const MAX_SIZE: usize = 16 * 1024;
    /// The most policies that one service can have, those of its namespace included.
    pub const MAX_PER_SERVICE: usize = 32;

    /// A policy for `service` without issuers of tokens. One that is enforced and has no rules lets nobody.
    ///
    /// # Errors
    /// The rules are longer than [`AccessPolicy::MAX_SIZE`].
    pub fn new(service: AccessTarget, mode: AccessMode, rules: AccessRuleList) -> Result<Self, ParseError> {
        AccessPolicyFields { service, mode, jwt: AccessList::default(), rules }.try_into()
    }

    /// The services that it is for.
    pub fn service(&self) -> &AccessTarget {
        &self.0.service
    }

    /// Whether it decides.
    pub fn mode(&self) -> AccessMode {
        self.0.mode
    }

    /// Whether a rule asks for the caller's cluster, which its certificate does not say.
    pub fn matches_on_cluster(&self) -> bool {
        let callers = self.0.rules.iter().filter_map(|rule| rule.from.as_deref()).flatten();
        callers.into_iter().any(|caller| caller.cluster().is_some())
    }

    /// Whether a rule denies by a claim [inside of another](ClaimName::is_inner). Earlier releases look for one of just that name, and deny
    /// nobody.
    pub fn denies_by_nested_claims(&self) -> bool {
        let denying = self.0.rules.iter().filter(|rule| rule.action == AccessAction::Deny);
        denying
            .filter_map(|rule| rule.when.as_ref())
            .flat_map(AccessConditions::claims)
            .any(|(name, _)| name.is_nested())
    }

    /// Whose tokens of end users its rules believe: they see no claims of others. Each issuer is there once.
    pub fn issuers(&self) -> &[TokenIssuer] {
        &self.0.jwt
    }

    /// Its rules, in the order in which they are counted.
    pub fn rules(&self) -> &[AccessRule] {
        &self.0.rules
    }
}

impl TryFrom<AccessPolicyFields> for AccessPolicy {
    type Error = ParseError;

    fn try_from(fields: AccessPolicyFields) -> Result<Self, ParseError> {
        let size = fields.jwt.approx_size() + fields.rules.approx_size();
        if size > Self::MAX_SIZE {
            let rule = "the rules and key sets of one policy take at most 16384 bytes together: use wildcards, leave certificates (x5c) out \
                        of key sets, or part it into several policies";
            return Err(ParseError::new("access policy", &format!("{size} bytes"), rule));
        }
        let mut seen = BTreeSet::new();
        if let Some(duplicate) = fields.jwt.iter().find(|one| !seen.insert(&one.issuer)) {
            let rule = "it is there twice: give all its keys in one key set";
            return Err(ParseError::new("issuer", duplicate.issuer.as_str(), rule));
        }
        Ok(Self(fields))
    }
}

/// What a text takes beside its letters.
const OVERHEAD: usize = 8;

/// How many bytes a part of a rule takes, about.
trait ApproxSize {
    fn approx_size(&self) -> usize;
}

impl<T: ApproxSize, const MIN: usize, const MAX: usize> ApproxSize for AccessList<T, MIN, MAX> {
    fn approx_size(&self) -> usize {
        self.iter().map(ApproxSize::approx_size).sum()
    }
}

impl<T: ApproxSize> ApproxSize for Option<T> {
    fn approx_size(&self) -> usize {
        self.as_ref().map_or(0, ApproxSize::approx_size)
    }
}

impl ApproxSize for AccessRule {
    fn approx_size(&self) -> usize {
        OVERHEAD + self.from.approx_size() + self.to.approx_size() + self.when.approx_size()
    }
}

/// `text` as it is stored, if `fits`; else the error that it is no `what`.
fn checked_text(
    what: &'static str,
    text: &str,
    rule: &'static str,
    valid: bool,
) -> Result<Box<str>, ParseError> {
    if valid { Ok(text.into()) } else { Err(ParseError::new(what, text, rule)) }
}

/// The forms of a type that is a text and nothing else: it shows that, and is otherwise as [`text_form`] has it.
macro_rules! plain_text {
    ($($name:ident),*) => {
        $(
            impl std::fmt::Display for $name {
                fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                    f.write_str(&self.0)
                }
            }
        )*
        crate::access::text_form!($($name),*);
    };
}
use plain_text;

/// The forms of a type that is written as text: it serializes as what it shows and is read by [`std::str::FromStr`].
macro_rules! text_form {
    ($($name:ident),*) => {$(
        impl TryFrom<String> for $name {
            type Error = crate::ParseError;

            fn try_from(text: String) -> Result<Self, crate::ParseError> {
                text.parse()
            }
        }

        impl From<$name> for String {
            fn from(value: $name) -> String {
                value.to_string()
            }
        }

        impl std::fmt::Debug for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                write!(f, concat!(stringify!($name), "({})"), self)
            }
        }

        impl crate::access::ApproxSize for $name {
            fn approx_size(&self) -> usize {
                crate::access::OVERHEAD + self.to_string().len()
            }
        }
    )*};
}
use text_form;

#[cfg(test)]
mod tests;
