//! The access policies that sidecars receive, and which sidecars may serve a protected service.

use super::*;
use causeway_catalog::{
    RemoveAccessPolicy, ServiceDeclaration, SetAccessPolicy, SetEgressPolicy, TokenUser, UseToken,
};
use causeway_model::DryRunRefusal;
use causeway_wire::control::{
    AccessKnown, DryRunReport, INNER_CLAIMS, ServedService, ServiceAccess, own_version,
};
use serde_json::json;

const SERVICE: &str = "payments.shop";

pub(super) async fn propose(gateway: &Fixture, command: impl Into<causeway_catalog::CommandBody>) {
    let proposed = gateway.state.replica.propose("test", command).await.unwrap();
    gateway.state.replica.registry.wait_applied(proposed.revision, SOON).await.unwrap();
}

/// Allows the test identity to serve the service.
pub(super) async fn grant(gateway: &Fixture) {
    grant_port(gateway, "80/tcp").await;
}

pub(super) async fn grant_port(gateway: &Fixture, port: &str) {
    let ports = vec![port.parse().unwrap()].try_into().unwrap();
    let services = vec![ServiceDeclaration { name: SERVICE.parse().unwrap(), ports }];
    let token = CreateToken {
        id: 1_u64.to_be_bytes().into(),
        verifier: TokenVerifier([0; 32]),
        kind: TokenKind::Workload { identity: id(gateway), services },
        uses: 1,
        expires_at: causeway_runtime::clock::unix_now() + 600,
    };
    propose(gateway, token).await;
    propose(
        gateway,
        UseToken { id: 1_u64.to_be_bytes().into(), user: TokenUser::Workload(WorkloadId(1)) },
    )
    .await;
}

/// Sets a policy that denies all access to the service.
pub(super) async fn close(gateway: &Fixture) {
    let policy = serde_json::from_str(r#"{ "service": "payments.shop" }"#).unwrap();
    propose(gateway, SetAccessPolicy { name: "closed.shop".parse().unwrap(), policy }).await;
}

pub(super) fn serving(request: u32) -> Register {
    let served = ServedService {
        name: SERVICE.parse().unwrap(),
        ports: vec!["80/tcp".parse().unwrap()].try_into().unwrap(),
        health: Health::Healthy,
    };
    Register { services: vec![served], ..register(request) }
}

/// A sidecar that reports the release `version`.
pub(super) async fn of_release(
    gateway: &Fixture,
    version: VersionInfo,
    workload: WorkloadId,
) -> Sidecar {
    let client =
        gateway.connect(alpn::CTL, &gateway.state.replica.ca().unwrap(), &id(gateway)).await;
    let (send, receive) = client.connection.open_bi().await.unwrap();
    let mut sidecar =
        Sidecar { client, writer: FrameWriter::new(send), reader: FrameReader::new(receive) };
    sidecar.send(Hello { version, workload: Some(workload) }).await;
    sidecar
}

/// Returns the next `AccessKnown` message, or `None` if the registration reply arrives first. Sets
/// `policies` to the number of policies in the last `ServiceAccess` message.
async fn told(sidecar: &mut Sidecar, policies: &mut usize) -> Option<AccessKnown> {
    loop {
        let next = sidecar.receive(|message| {
            matches!(
                message,
                ToSidecar::ServiceAccess(_) | ToSidecar::AccessKnown(_) | ToSidecar::Registered(_)
            )
            .then_some(message)
        });
        match next.await {
            ToSidecar::ServiceAccess(ServiceAccess { policies: all, .. }) => *policies = all.len(),
            ToSidecar::AccessKnown(known) => return Some(known),
            _ => return None,
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn policies_are_sent_before_the_registration_reply_and_when_they_change() {
    let gateway = start_gateway().await;
    grant(&gateway).await;
    close(&gateway).await;
    let mut sidecar = of_release(&gateway, own_version(), workload(&gateway)).await;
    sidecar.send(serving(1)).await;
    let mut policies = 0;
    let first = told(&mut sidecar, &mut policies).await.expect("access comes first");
    assert_eq!((policies, first.services), (1, vec![SERVICE.parse().unwrap()]));
    assert_eq!(sidecar.registered().await, 1);
    propose(&gateway, RemoveAccessPolicy { name: "closed.shop".parse().unwrap() }).await;
    let second = told(&mut sidecar, &mut policies).await.unwrap();
    assert!(policies == 0 && second.revision > first.revision, "{second:?}");
    gateway.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sidecar_whose_registration_is_refused_gets_egress_policies() {
    let gateway = start_gateway().await;
    let mut sidecar = of_release(&gateway, own_version(), workload(&gateway)).await;
    let egress = |message| match message {
        ToSidecar::Egress(egress) => Some(egress.policies.len()),
        _ => None,
    };
    sidecar.send(serving(1)).await;
    assert_eq!(sidecar.receive(egress).await, 0);
    sidecar.receive(|message| matches!(message, ToSidecar::Refused(_)).then_some(())).await;
    let policy = serde_json::from_str("{}").unwrap();
    propose(&gateway, SetEgressPolicy { name: "closed.shop".parse().unwrap(), policy }).await;
    assert_eq!(sidecar.receive(egress).await, 1);
    gateway.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sidecar_without_policy_support_cannot_serve_a_protected_service() {
    let gateway = start_gateway().await;
    grant(&gateway).await;
    let old = VersionInfo::current();
    let workload = workload(&gateway);
    let mut sidecar = of_release(&gateway, old.clone(), workload).await;
    sidecar.send(serving(1)).await;
    assert_eq!(sidecar.registered().await, 1);
    assert!(gateway.state.workloads.is_alive(workload));
    close(&gateway).await;
    let closed = timeout(SOON, sidecar.client.connection.closed()).await.unwrap();
    assert!(
        close_reason_text(&closed).contains("upgrade the sidecar"),
        "{}",
        close_reason_text(&closed)
    );
    assert!(!gateway.state.workloads.is_alive(workload), "it is called by nobody any more");
    let mut again = of_release(&gateway, old, workload).await;
    again.send(serving(2)).await;
    let refused = again.receive(|message| match message {
        ToSidecar::Refused(refused) => Some((refused.request, refused.reason.to_string())),
        _ => None,
    });
    assert_eq!(refused.await, (2, "sidecar-too-old".into()));
    gateway.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deny_rules_on_nested_claims_require_a_sidecar_that_supports_them() {
    let gateway = start_gateway().await;
    grant(&gateway).await;
    let version = VersionInfo { protocol: INNER_CLAIMS - 1, ..own_version() };
    let workload = workload(&gateway);
    let mut sidecar = of_release(&gateway, version.clone(), workload).await;
    sidecar.send(serving(1)).await;
    assert_eq!(sidecar.registered().await, 1);
    let policy = |action: &str, claim: &str| {
        let rule = json!({ "action": action, "when": { "claims": { claim: ["banned"] } } });
        let policy = json!({ "service": SERVICE, "rules": [{ "action": "allow" }, rule] });
        let policy = serde_json::from_value(policy).unwrap();
        SetAccessPolicy { name: "callers.shop".parse().unwrap(), policy }
    };
    // The older sidecar enforces the first policy, and under the second it can only admit too few
    // callers.
    for (request, policy) in
        [(2, policy("deny", "roles")), (3, policy("allow", "realm_access[roles]"))]
    {
        propose(&gateway, policy).await;
        sidecar.send(serving(request)).await;
        assert_eq!(sidecar.registered().await, request);
    }
    propose(&gateway, policy("deny", "realm_access[roles]")).await;
    let closed = timeout(SOON, sidecar.client.connection.closed()).await.unwrap();
    assert!(
        close_reason_text(&closed).contains("upgrade the sidecar"),
        "{}",
        close_reason_text(&closed)
    );
    assert!(!gateway.state.workloads.is_alive(workload), "it is called by nobody any more");
    let mut again = of_release(&gateway, version, workload).await;
    again.send(serving(4)).await;
    let refused = again.receive(|message| match message {
        ToSidecar::Refused(refused) => Some((refused.request, refused.reason.to_string())),
        _ => None,
    });
    assert_eq!(refused.await, (4, "sidecar-too-old".into()));
    let mut updated = of_release(&gateway, own_version(), workload).await;
    updated.send(serving(5)).await;
    assert_eq!(updated.registered().await, 5);
    gateway.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sidecar_reports_dry_run_refusals_for_its_own_services() {
    let gateway = start_gateway().await;
    grant(&gateway).await;
    let policy = serde_json::from_str(r#"{ "service": "*.shop", "mode": "dry-run" }"#).unwrap();
    propose(&gateway, SetAccessPolicy { name: "closed.shop".parse().unwrap(), policy }).await;
    let mut sidecar = of_release(&gateway, own_version(), workload(&gateway)).await;
    sidecar.send(serving(1)).await;
    assert_eq!(sidecar.registered().await, 1);
    let refusal = |service: &str, count| DryRunRefusal {
        service: service.parse().unwrap(),
        rule: None,
        caller: id(&gateway),
        count,
        ago_ms: 0,
        last: "GET /".to_owned(),
    };
    for count in [2, 3] {
        let refusals = vec![refusal(SERVICE, count), refusal("other.shop", count)];
        sidecar.send(DryRunReport { refusals, others: 1 }).await;
    }
    // messages on one connection arrive in order
    sidecar.send(serving(2)).await;
    assert_eq!(sidecar.registered().await, 2);
    let counts = gateway.state.telemetry.dry_runs().counts(Instant::now());
    let counted: Vec<_> = counts
        .refusals
        .iter()
        .map(|refusal| (refusal.service.to_string(), refusal.count))
        .collect();
    assert_eq!((counted, counts.others), (vec![(SERVICE.to_owned(), 5)], 2));
    gateway.stop().await;
}

#[test]
fn earlier_releases_receive_a_network_as_an_id_that_no_workload_has() {
    use causeway_model::{CallerMatch, format};
    use causeway_wire::codec::{from_slice, to_vec};
    let caller: CallerMatch = serde_json::from_value(json!({ "cidr": "fd00::/8" })).unwrap();
    let released = [Some("spiffe://unauthenticated.invalid/fd00--/8"), None, None, None, None];
    let (version, bytes) = format::encode(|| to_vec(&caller).unwrap());
    assert_eq!(bytes, to_vec(&released).unwrap());
    let decoded = format::decode(version, || from_slice::<CallerMatch>(&bytes).unwrap());
    assert_eq!(decoded.as_ref(), Some(&caller));
    assert_eq!(json!(caller)["cidr"], "fd00::/8");
}
