//! How the CLI reaches a Kubernetes controller to use the admin API for one namespace.

/// Responds with a context file, given a token in [`TOKEN_HEADER`].
pub const CREDENTIAL_PATH: &str = "/team-credential";
/// Has a service account's token. The API server's proxy removes `Authorization`.
pub const TOKEN_HEADER: &str = "causeway-token";
/// The audience of that token.
pub const AUDIENCE: &str = "causeway-admin";
/// Upgrades to [`TUNNEL_PROTOCOL`].
pub const TUNNEL_PATH: &str = "/admin-tunnel";
/// The bytes of a TCP connection to the admin API.
pub const TUNNEL_PROTOCOL: &str = "causeway-admin";
