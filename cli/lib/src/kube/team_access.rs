//! Reaches the admin API as a team, which has rights in its own namespace but not in Causeway's.
//!
//! A controller exchanges a token of one of the team's service accounts for a credential that is
//! limited to that namespace, and relays connections to its gateway.

use super::client::KubeClient;
use super::error::KubeError;
use super::gateway::INSTALLATION_SELECTOR;
use super::object::name_of;
use super::port_forward::PortForward;
use crate::error::CliError;
use anyhow::Result;
use causeway_api::context::ContextFile;
use causeway_api::team_access::{
    AUDIENCE, CREDENTIAL_PATH, TOKEN_HEADER, TUNNEL_PATH, TUNNEL_PROTOCOL,
};
use causeway_model::{Label, ServiceName};
use clap::ArgMatches;
use hyper::header::{CONNECTION, CONTENT_TYPE, UPGRADE};
use hyper::upgrade::Upgraded;
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use k8s_openapi::api::core::v1::Service;
use kube::Client;
use kube::api::ListParams;
use kube::client::Body;
use serde_json::{Value, json};
use std::path::Path;
use std::sync::OnceLock;

/// The service accounts that are tried, in order.
const ACCOUNTS: [&str; 2] = ["causeway-cli", "default"];
/// The shortest lifetime that the API server accepts.
const TOKEN_SECONDS: u32 = 600;

/// The namespace that the command line is about.
static COMMAND_NAMESPACE: OnceLock<Label> = OnceLock::new();

/// Records the `--kube-team` or `--namespace` of the command, or else that of its service.
pub(crate) fn note_namespace(mut matches: &ArgMatches) {
    while let Some((_, inner)) = matches.subcommand() {
        matches = inner;
    }
    let text = |id| matches.try_get_raw(id).ok()??.next()?.to_str();
    let of_service = || {
        let service = text("service").or(text("services")).or(text("to"))?.split(':').next()?;
        Some(service.parse::<ServiceName>().ok()?.namespace().clone())
    };
    let given = text("kube_team").or(text("namespace")).and_then(|name| name.parse().ok());
    if let Some(namespace) = given.or_else(of_service) {
        COMMAND_NAMESPACE.get_or_init(|| namespace);
    }
}

/// Returns the context, the forward and its port. `None` if the installation has no access for
/// teams.
pub(super) async fn connect(
    client: &KubeClient<'_>,
) -> Result<Option<(ContextFile, PortForward, u16)>> {
    let Ok(api) = &client.built_in else { return Ok(None) };
    let Some(controller) = find_controller(client).await else { return Ok(None) };
    let token = create_token(client, api).await?;
    let request =
        Request::get(format!("{controller}{CREDENTIAL_PATH}")).header(TOKEN_HEADER, token);
    let text = match Box::pin(api.request_text(request.body(Vec::new())?))
        .await
        .map_err(KubeError::from)
    {
        Ok(text) => text,
        Err(error) if error.is_forbidden() => return Ok(None),
        Err(error) => {
            let what = "cannot get a credential for your namespace";
            return Err(client.kubectl.explain(&error, what).into());
        }
    };
    let file = ContextFile::parse(Path::new(CREDENTIAL_PATH), &text)?;
    let api = api.clone();
    let dial = move || open_tunnel(api.clone(), format!("{controller}{TUNNEL_PATH}"));
    let (forward, port) = PortForward::listen(dial).await?;
    Ok(Some((file, forward, port)))
}

/// The path of the API server's proxy to the controllers.
async fn find_controller(client: &KubeClient<'_>) -> Option<String> {
    let namespace = client.kubectl.namespace;
    let selection = ListParams::default().labels(INSTALLATION_SELECTOR);
    let services: Vec<Service> = client.list(Some(namespace), selection).await.ok()?;
    let name = services.iter().map(name_of).find(|name| name.ends_with("-controller"))?;
    Some(format!("/api/v1/namespaces/{namespace}/services/https:{name}:443/proxy"))
}

/// A token from the namespace of the command, or else from that of the context.
async fn create_token(client: &KubeClient<'_>, api: &Client) -> Result<String> {
    let of_command = COMMAND_NAMESPACE.get().map(Label::as_str);
    let mut namespaces = Vec::from_iter(of_command.into_iter().chain([api.default_namespace()]));
    namespaces.dedup();
    let spec = json!({ "audiences": [AUDIENCE], "expirationSeconds": TOKEN_SECONDS });
    let body =
        json!({ "apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": spec });
    let mut causes = Vec::new();
    for namespace in &namespaces {
        for account in ACCOUNTS {
            let path = format!("/api/v1/namespaces/{namespace}/serviceaccounts/{account}/token");
            let request = Request::post(path).header(CONTENT_TYPE, "application/json");
            match Box::pin(api.request::<Value>(request.body(body.to_string().into())?)).await {
                Ok(created) => {
                    return Ok(created["status"]["token"].as_str().unwrap_or_default().into());
                }
                Err(error) if account == ACCOUNTS[1] => {
                    causes.push(KubeError::from(error).to_string())
                }
                Err(_) => {}
            }
        }
    }
    let context = client.kubectl.context;
    let what = format!(
        "no access to namespace {} or {} of Kubernetes context {context}",
        namespaces.join(", "),
        client.kubectl.namespace
    );
    Err(CliError::new("credential-unreadable", what)
        .causes(causes)
        .fix("name your own namespace with --kube-team NAME, or in the kubeconfig context")
        .fix(format!("for all namespaces, ask for a Role in {}", client.kubectl.namespace))
        .into())
}

async fn open_tunnel(api: Client, path: String) -> Result<TokioIo<Upgraded>, KubeError> {
    let request = Request::get(path).header(CONNECTION, "Upgrade").header(UPGRADE, TUNNEL_PROTOCOL);
    let request = request.body(Body::empty()).map_err(KubeError::unreachable)?;
    let response = api.send(request).await?;
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        let cause = format!("the controller responded with status {}", response.status());
        return Err(KubeError::Unreachable(cause));
    }
    Ok(TokioIo::new(hyper::upgrade::on(response).await.map_err(KubeError::unreachable)?))
}
