//! Replaces the join token until this pod's gateway has started.
//!
//! A token stops working when another root starts signing. The gateway then exits, but the kubelet
//! restarts it without running `prepare` again.

use super::{JOIN_TOKEN_FILE, join_request, seal_key};
use crate::error_chain::with_causes;
use crate::install_scope::InstallScope;
use crate::secrets::SecretStore;
use causeway_model::Backoff;
use causeway_runtime::files::write_private;
use kube::Client;
use std::path::PathBuf;
use std::time::Duration;

/// The delays double like those between the kubelet's restarts.
const REFRESH_BACKOFF: Backoff = Backoff::new(Duration::from_secs(8), Duration::from_secs(300));

/// Runs until the gateway has written its `context`. `token_file` has the service-account token.
pub(crate) async fn run(
    client: Client,
    install: InstallScope,
    context: PathBuf,
    token_file: PathBuf,
) {
    let join_file = seal_key::file_beside(&context).with_file_name(JOIN_TOKEN_FILE);
    let secrets = SecretStore::new(&client, &install);
    let mut backoff = REFRESH_BACKOFF;
    loop {
        tokio::time::sleep(backoff.next_exact_delay()).await;
        if context.exists() || !join_file.exists() {
            return;
        }
        let written = match join_request::request_token(&token_file, &install, &secrets).await {
            Ok(token) => {
                write_private(&join_file, token.as_bytes()).map_err(|error| with_causes(&error))
            }
            Err(error) => Err(with_causes(&error)),
        };
        match written {
            Ok(()) => tracing::info!("the gateway has not started yet: replaced its join token"),
            Err(cause) => tracing::warn!("cannot replace the gateway's join token: {cause}"),
        }
    }
}
