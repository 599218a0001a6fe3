//! Resolves credential IDs in audit entries to names. Stored entries are never rewritten.

use crate::authorize::SHARED_NAME;
use causeway_catalog::{Catalog, CommandName, TokenKind};
use std::collections::BTreeMap;

/// Name of the shared credential in entries written by earlier releases.
const LEGACY_SHARED_NAME: &str = "operator";

/// Credential names by ID, including deleted credentials whose creation is still in the audit log.
pub(super) struct CredentialNames(BTreeMap<String, String>);

impl CredentialNames {
    pub(super) fn from_catalog(catalog: &Catalog) -> Self {
        let created = catalog.audit().filter(|entry| {
            CommandName::from_text(&entry.command) == Some(CommandName::CreateCredential)
        });
        let mut names: BTreeMap<String, String> = created
            .filter_map(|entry| parse_subject(&entry.subject))
            .map(|(id, name, _)| (id.to_owned(), name.to_owned()))
            .collect();
        names.extend(catalog.tokens().filter_map(|token| match &token.kind {
            TokenKind::Operator { name, .. } => Some((token.id.to_string(), name.to_string())),
            _ => None,
        }));
        Self(names)
    }

    /// Formats the subject of `command` for display.
    pub(super) fn subject(&self, command: &str, subject: &str) -> String {
        let command = CommandName::from_text(command);
        if command == Some(CommandName::CreateCredential)
            && let Some((id, name, role)) = parse_subject(subject)
        {
            return format!("{id} for {name} with the role {role}");
        }
        match self.0.get(subject) {
            Some(name) if command == Some(CommandName::RevokeToken) => {
                format!("{subject}, the credential of {name}")
            }
            _ => subject.to_owned(),
        }
    }

    /// Formats the actor, using the name shown in the credential list.
    pub(super) fn actor(&self, by: &str) -> String {
        let (name, address) =
            by.split_once(" at ").map_or((by, None), |(name, address)| (name, Some(address)));
        // A named credential may have the same name.
        if name != LEGACY_SHARED_NAME || self.0.values().any(|known| known == name) {
            return by.to_owned();
        }
        address
            .map_or_else(|| SHARED_NAME.to_owned(), |address| format!("{SHARED_NAME} at {address}"))
    }
}

/// Parses the ID, name and role from `ID for operator NAME with role ROLE`.
fn parse_subject(subject: &str) -> Option<(&str, &str, &str)> {
    let (id, owner) = subject.split_once(" for operator ")?;
    let (name, role) = owner.split_once(" with role ")?;
    Some((id, name, role))
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_catalog::{CommandBody, CreateToken, OperatorRole, RevokeToken};

    fn names(of: &[(&str, &str)]) -> CredentialNames {
        CredentialNames(
            of.iter().map(|(id, name)| ((*id).to_owned(), (*name).to_owned())).collect(),
        )
    }

    #[test]
    fn credentials_are_shown_by_name() {
        let id = causeway_catalog::TokenId([7; 8]);
        let kind = TokenKind::Operator {
            name: "ana".parse().unwrap(),
            role: OperatorRole::Viewer,
            namespaces: None,
        };
        let create = CommandBody::from(CreateToken {
            id,
            verifier: [0; 32].into(),
            kind,
            uses: 1,
            expires_at: 1,
        });
        let revoke = CommandBody::from(RevokeToken { id });
        let names = names(&[(&id.to_string(), "ana")]);
        let reported = |command: &CommandBody| names.subject(command.name(), &command.subject());
        assert_eq!(reported(&create), "0707070707070707 for ana with the role viewer");
        assert_eq!(reported(&revoke), "0707070707070707, the credential of ana");
        assert_eq!(names.subject("revoke-token", "01"), "01");
        assert_eq!(names.subject("export", "a.b to phx"), "a.b to phx");
    }

    #[test]
    fn the_shared_credential_has_one_name() {
        let none = names(&[]);
        assert_eq!(none.actor("operator at 127.0.0.1"), "gateways at 127.0.0.1");
        assert_eq!(none.actor("operator"), "gateways");
        assert_eq!(none.actor("ana at 127.0.0.1"), "ana at 127.0.0.1");
        assert_eq!(names(&[("01", "operator")]).actor("operator at ::1"), "operator at ::1");
    }
}
