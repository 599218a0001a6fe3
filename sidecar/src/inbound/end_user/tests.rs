use super::*;
use crate::tests::tokens::{ISSUER, Login, Signer, keys};
use causeway_jwks::{JwksMetrics, JwksRefreshConfig, ServerTrust};
use causeway_model::AccessPolicy;
use causeway_policy::AccessRules;
use causeway_runtime::Tasks;
use serde_json::{Value, json};
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const NOW: u64 = 1_800_000_000;

fn service() -> ServiceName {
    "pay.shop".parse().unwrap()
}

fn users() -> EndUserVerifier {
    asking(None, JwksRefreshConfig::default())
}

fn asking(ca_file: Option<PathBuf>, pace: JwksRefreshConfig) -> EndUserVerifier {
    let trust = ServerTrust { ca_file, setting: "issuer-ca-file" };
    EndUserVerifier::new(JwksClient::new(trust, pace, &JwksMetrics::default(), &Tasks::new()))
}

/// Policies `p0.shop`, `p1.shop` and so on, each with its mode and issuers.
fn policy(policies: &[(&str, Value)]) -> Arc<InboundPolicy> {
    let read = |(number, (mode, jwt)): (usize, &(&str, Value))| {
        let policy = json!({ "service": "pay.shop", "mode": mode, "jwt": jwt, "rules": [] });
        let policy: AccessPolicy = serde_json::from_value(policy).unwrap();
        (format!("p{number}.shop").parse().unwrap(), Arc::new(policy))
    };
    let named: Vec<(PolicyName, _)> = policies.iter().enumerate().map(read).collect();
    let policies = named.iter().map(|(name, policy)| (name, policy));
    let rules = AccessRules::for_service(&service(), policies, Arc::default());
    let served = BTreeMap::new();
    let exported = BTreeMap::new();
    Arc::new(InboundPolicy::new(
        "iad.mesh".parse().unwrap(),
        served,
        exported,
        [(service(), rules)].into(),
    ))
}

fn fields(authorizations: &[&str]) -> HeaderMap {
    authorizations.iter().map(|value| (AUTHORIZATION, value.parse().unwrap())).collect()
}

/// The policies that trust the token, or the reason it is refused.
fn believers(
    policy: &Arc<InboundPolicy>,
    authorization: &str,
) -> Result<Vec<String>, &'static str> {
    let user = users().verify(policy, &service(), &fields(&[authorization]), NOW);
    let user = user.map_err(|why| why.reason.as_str())?;
    Ok(user.iter().flat_map(|user| &user.trusting_policies).map(ToString::to_string).collect())
}

#[tokio::test]
async fn a_trusted_token_identifies_the_end_user() {
    let ann = Signer::new();
    let policy = policy(&[("enforce", json!([ann.named()]))]);
    let token = ann.token(NOW + 60, &json!({ "sub": "ann", "groups": ["a", "b"] }));
    let users = users();
    for scheme in ["Bearer", "bearer", "BEARER "] {
        let fields = fields(&[&format!("{scheme} {token}")]);
        let user = users.verify(&policy, &service(), &fields, NOW).ok().flatten().unwrap();
        assert_eq!(
            (&user.claims["sub"], &user.claims["groups"]),
            (&vec!["ann".into()], &vec!["a".into(), "b".into()])
        );
    }
    let other = "web.shop".parse().unwrap();
    let elsewhere = users.verify(&policy, &other, &fields(&["Bearer x"]), NOW);
    assert!(matches!(elsewhere, Ok(None)), "nobody asks for tokens there");
}

#[tokio::test]
async fn no_token_means_no_user_and_an_invalid_one_is_refused() {
    let ann = Signer::new();
    let eve = Signer::new();
    let policy = policy(&[("enforce", json!([ann.named()]))]);
    let good = format!("Bearer {}", ann.token(NOW + 60, &json!({})));
    let late = format!("Bearer {}", ann.token(NOW - 60, &json!({})));
    let forged = format!("Bearer {}", eve.token(NOW + 60, &json!({})));
    let other =
        format!("Bearer {}", ann.token(NOW + 60, &json!({ "iss": "https://else.example" })));
    let rows: &[(&[&str], Result<bool, &str>)] = &[
        (&[], Ok(false)),
        (&["Basic YTpi"], Ok(false)),
        (&["Basic YTpi", "Basic YTpi"], Ok(false)),
        (&["Bearers"], Ok(false)),
        (&[&good], Ok(true)),
        (&[&late], Err("expired")),
        (&[&forged], Err("bad-signature")),
        (&[&other], Err("other-issuer")),
        (&["Bearer"], Err("no-token")),
        (&["Bearer x"], Err("no-token")),
        // The application might read either header.
        (&[&good, &good], Err("no-token")),
        (&[&good, "Basic YTpi"], Err("no-token")),
    ];
    for (authorizations, expected) in rows {
        let found = users().verify(&policy, &service(), &fields(authorizations), NOW);
        let found = found.map(|user| user.is_some()).map_err(|why| why.reason.as_str());
        assert_eq!(found, *expected, "{authorizations:?}");
    }
}

#[tokio::test]
async fn only_policies_that_name_the_issuer_trust_its_token() {
    let ann = Signer::new();
    let eve = Signer::new();
    let mut elsewhere = eve.named();
    elsewhere["issuer"] = json!("https://else.example");
    let mut for_others = ann.named();
    for_others["audiences"] = json!(["theirs"]);
    let token = format!("Bearer {}", ann.token(NOW + 60, &json!({ "aud": "ours" })));
    let own = json!([ann.named()]);
    let other = json!([elsewhere]);
    let both = json!([elsewhere, ann.named()]);
    let rows = [
        (vec![("enforce", own.clone()), ("enforce", other.clone())], Ok(vec!["p0.shop"])),
        (vec![("enforce", both), ("enforce", own.clone())], Ok(vec!["p0.shop", "p1.shop"])),
        (vec![("enforce", json!([for_others])), ("enforce", own.clone())], Ok(vec!["p1.shop"])),
        (vec![("enforce", json!([for_others])), ("enforce", other.clone())], Err("other-audience")),
        // A dry-run policy never refuses a token.
        (vec![("dry-run", own.clone())], Ok(vec!["p0.shop"])),
        (vec![("dry-run", other.clone())], Ok(vec![])),
        (vec![("dry-run", own), ("enforce", other)], Err("other-issuer")),
    ];
    for (policies, expected) in rows {
        let expected = expected.map(|names| names.into_iter().map(str::to_owned).collect());
        assert_eq!(believers(&policy(&policies), &token), expected, "{policies:?}");
    }
}

#[tokio::test]
async fn unparsable_keys_verify_no_token() {
    let jwt = json!([{ "issuer": ISSUER, "jwks": "{}" }]);
    let token = format!("Bearer {}", Signer::new().token(NOW + 60, &json!({})));
    assert_eq!(believers(&policy(&[("enforce", jwt)]), &token), Err("unknown-key"));
}

#[tokio::test]
async fn cached_tokens_are_dropped_on_expiry_and_policy_change() {
    let ann = Signer::new();
    let eve = Signer::new();
    let first = policy(&[("enforce", json!([ann.named()]))]);
    let second = policy(&[("enforce", json!([eve.named()]))]);
    let fields = fields(&[&format!("Bearer {}", ann.token(NOW + 60, &json!({})))]);
    let users = users();
    let ask = |policy, now| {
        users
            .verify(policy, &service(), &fields, now)
            .map(Option::unwrap)
            .map_err(|why| why.reason.as_str())
    };
    let once = ask(&first, NOW).unwrap();
    assert!(Arc::ptr_eq(&once, &ask(&first, NOW + 1).unwrap()), "it is remembered");
    assert_eq!(ask(&first, NOW + 120), Err("expired"));
    assert_eq!(ask(&second, NOW), Err("bad-signature"));
    assert!(!Arc::ptr_eq(&once, &ask(&first, NOW).unwrap()), "it was checked again");
}

/// JWKS refresh intervals for tests.
const PACE: JwksRefreshConfig = JwksRefreshConfig {
    min_interval: Duration::from_millis(50),
    interval: Duration::from_secs(60),
    initial_backoff: Duration::from_millis(5),
    max_staleness: Duration::from_secs(3600),
};

/// Authenticates a request with `token` and returns its `sub` claim.
async fn arrives(
    users: &EndUserVerifier,
    policy: &Arc<InboundPolicy>,
    token: &str,
) -> Result<Vec<String>, &'static str> {
    let (_tell, policy) = watch::channel(Arc::clone(policy));
    let found =
        users.authenticate(&policy, &service(), &fields(&[&format!("Bearer {token}")]), NOW).await;
    found.map(|user| user.unwrap().claims["sub"].clone()).map_err(|why| why.reason.as_str())
}

/// Waits until no issuer is in its fetch cooldown.
async fn rested(users: &EndUserVerifier) {
    let resting = || users.lock().published.values().any(|keys| keys.current().in_cooldown);
    let rested = async {
        while resting() {
            sleep(PACE.initial_backoff).await;
        }
    };
    timeout(Duration::from_secs(20), rested).await.expect("an issuer is never asked again");
}

#[tokio::test]
async fn the_first_request_waits_for_the_keys_of_its_issuer() {
    let ann = Signer::called("a");
    let login = Login::start(&[&ann]).await;
    let users = asking(Some(login.ca_file()), PACE);
    let policy = policy(&[("enforce", json!([login.named()]))]);
    let token = ann.token(NOW + 60, &json!({ "sub": "ann" }));
    assert_eq!(arrives(&users, &policy, &token).await, Ok(vec!["ann".to_owned()]));
    assert_eq!(login.asked(), 1);
    let other = ann.token(NOW + 60, &json!({ "iss": "https://else.example" }));
    assert_eq!(arrives(&users, &policy, &other).await, Err("other-issuer"));
    assert_eq!(arrives(&users, &policy, &ann.token(NOW - 60, &json!({}))).await, Err("expired"));
    let forged = Signer::called("a").token(NOW + 60, &json!({}));
    assert_eq!(arrives(&users, &policy, &forged).await, Err("bad-signature"));
}

#[tokio::test]
async fn requests_pass_while_an_issuer_changes_its_keys() {
    const NAMES: [&str; 6] = ["a", "b", "c", "d", "e", "f"];
    let signers = NAMES.map(Signer::called);
    let login = Login::start(&[&signers[0]]).await;
    let users = Arc::new(asking(Some(login.ca_file()), PACE));
    let policy = policy(&[("enforce", json!([login.named()]))]);
    let tokens: Vec<String> =
        signers.iter().map(|one| one.token(NOW + 60, &json!({ "sub": "ann" }))).collect();
    assert!(arrives(&users, &policy, &tokens[0]).await.is_ok());
    for (pair, tokens) in signers.windows(2).zip(tokens.windows(2)) {
        login.publish(&[&pair[0], &pair[1]]);
        // The issuer signs nothing with the new key until the cooldown ends.
        rested(&users).await;
        let requests: Vec<_> = (0..20)
            .map(|number| {
                let users = Arc::clone(&users);
                let policy = Arc::clone(&policy);
                let token = tokens[number % 2].clone();
                tokio::spawn(async move { arrives(&users, &policy, &token).await })
            })
            .collect();
        for request in requests {
            assert_eq!(request.await.unwrap(), Ok(vec!["ann".to_owned()]));
        }
    }
}

#[tokio::test]
async fn a_withdrawn_key_rejects_new_requests_but_not_open_ones() {
    let old = Signer::called("old");
    let new = Signer::called("new");
    let login = Login::start(&[&old]).await;
    let users = asking(Some(login.ca_file()), PACE);
    let issuer = login.named();
    let before = policy(&[("enforce", json!([issuer]))]);
    let [first, second] =
        [&old, &new].map(|signer| signer.token(NOW + 60, &json!({ "sub": "ann" })));
    assert!(arrives(&users, &before, &first).await.is_ok());
    let request = fields(&[&format!("Bearer {first}")]);
    let user = users.verify(&before, &service(), &request, NOW).ok().flatten().unwrap();

    login.publish(&[&new]);
    rested(&users).await;
    assert!(arrives(&users, &before, &second).await.is_ok());
    assert_eq!(
        arrives(&users, &before, &first).await,
        Err("unknown-key"),
        "it is remembered no more"
    );

    let still = |policy: &Arc<InboundPolicy>| {
        let user = users.reverify(policy, &service(), &request, Some(&user), NOW);
        user.map(|user| user.unwrap().trusting_policies.len()).map_err(|why| why.reason.as_str())
    };
    assert_eq!(
        still(&policy(&[("enforce", json!([issuer])), ("enforce", json!([issuer]))])),
        Ok(2)
    );
    let mut narrower = issuer.clone();
    narrower["audiences"] = json!(["ours"]);
    assert_eq!(still(&policy(&[("enforce", json!([narrower]))])), Err("unknown-key"));
    assert_eq!(still(&policy(&[("enforce", json!([new.named()]))])), Err("unknown-key"));
}

#[tokio::test]
async fn open_requests_survive_a_switch_to_published_keys() {
    let ann = Signer::called("a");
    let users = users();
    let request = fields(&[&format!("Bearer {}", ann.token(NOW + 60, &json!({})))]);
    let user = users
        .verify(&policy(&[("enforce", json!([ann.named()]))]), &service(), &request, NOW)
        .ok()
        .flatten();
    let published =
        policy(&[("enforce", json!([{ "issuer": ISSUER, "jwksUri": "https://127.0.0.1:9/" }]))]);
    let still = users.reverify(&published, &service(), &request, user.as_deref(), NOW);
    assert_eq!(still.ok().flatten().unwrap().trusting_policies.len(), 1);
}

#[tokio::test]
async fn a_policy_with_published_keys_does_not_take_over_the_trust_of_another() {
    let ann = Signer::called("a");
    let users = users();
    let request = fields(&[&format!("Bearer {}", ann.token(NOW + 60, &json!({})))]);
    let published = json!([{ "issuer": ISSUER, "jwksUri": "https://127.0.0.1:9/" }]);
    let both = policy(&[("enforce", json!([ann.named()])), ("enforce", published)]);
    let user = users.verify(&both, &service(), &request, NOW).ok().flatten().unwrap();
    let still = users.reverify(&both, &service(), &request, Some(&user), NOW);
    assert_eq!(still.ok().flatten().unwrap().trusting_policies, ["p0.shop".parse().unwrap()]);
}

#[tokio::test]
async fn tokens_need_fetched_keys_which_outlive_the_issuer() {
    let ann = Signer::called("a");
    let login = Login::start(&[&ann]).await;
    login.say("500 No", "");
    let users = asking(Some(login.ca_file()), PACE);
    let policy = policy(&[("enforce", json!([login.named()]))]);
    let token = ann.token(NOW + 60, &json!({ "sub": "ann" }));
    let refused = arrives(&users, &policy, &token).await;
    assert_eq!(refused, Err("no-issuer-keys"));

    login.say("200 OK", &keys(&[&ann]).to_string());
    let comes = async {
        while arrives(&users, &policy, &token).await.is_err() {
            sleep(PACE.initial_backoff).await;
        }
    };
    timeout(Duration::from_secs(20), comes).await.expect("it is asked again");
    drop(login);
    let another = ann.token(NOW + 61, &json!({ "sub": "ann" }));
    assert!(arrives(&users, &policy, &another).await.is_ok());
}

#[tokio::test]
async fn a_token_waits_for_a_pending_fetch_despite_inline_keys() {
    let old = Signer::called("old");
    let new = Signer::called("new");
    let login = Login::start(&[&new]).await;
    let token = new.token(NOW + 60, &json!({ "sub": "ann" }));
    let published = ("enforce", json!([login.named()]));
    let written = ("enforce", json!([old.named()]));
    let gone = json!([{ "issuer": ISSUER, "jwksUri": "https://127.0.0.1:9/" }]);
    for policies in [
        vec![published.clone(), written.clone()],
        vec![written.clone(), published.clone()],
        vec![("enforce", gone), published, written],
    ] {
        let users = asking(Some(login.ca_file()), PACE);
        assert_eq!(arrives(&users, &policy(&policies), &token).await, Ok(vec!["ann".to_owned()]));
        login.say("500 No", "");
        let users = asking(Some(login.ca_file()), PACE);
        assert_eq!(arrives(&users, &policy(&policies), &token).await, Err("no-issuer-keys"));
        // This token is refused for its expiry, not for missing keys.
        let over = old.token(NOW - 600, &json!({ "sub": "ann" }));
        assert_eq!(arrives(&users, &policy(&policies), &over).await, Err("expired"));
        login.publish(&[&new]);
    }
}

#[tokio::test]
async fn no_token_is_valid_after_the_last_key_is_withdrawn() {
    let ann = Signer::called("a");
    let login = Login::start(&[&ann]).await;
    let users = asking(Some(login.ca_file()), PACE);
    let policy = policy(&[("enforce", json!([login.named()]))]);
    let token = ann.token(NOW + 60, &json!({ "sub": "ann" }));
    assert!(arrives(&users, &policy, &token).await.is_ok());
    login.publish(&[]);
    rested(&users).await;
    // An unknown key ID triggers a fetch.
    let other = Signer::called("b").token(NOW + 60, &json!({}));
    assert_eq!(arrives(&users, &policy, &other).await, Err("unknown-key"));
    assert_eq!(arrives(&users, &policy, &token).await, Err("unknown-key"));
}

#[tokio::test]
async fn keys_are_prefetched_and_kept_across_policy_changes() {
    let ann = Signer::called("a");
    let login = Login::start(&[&ann]).await;
    let users = Arc::new(asking(Some(login.ca_file()), PACE));
    let with = |more: &str| policy(&[("enforce", json!([login.named()])), (more, json!([]))]);
    let (tell, current) = watch::channel(with("enforce"));
    let ahead = Arc::clone(&users);
    let preparing = tokio::spawn(async move { ahead.prefetch_keys(current).await });
    let asked = async {
        while login.asked() == 0 {
            sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(Duration::from_secs(20), asked).await.expect("nobody asks for the keys");
    let token = ann.token(NOW + 60, &json!({ "sub": "ann" }));
    for mode in ["dry-run", "enforce", "dry-run"] {
        let policy = with(mode);
        tell.send_replace(Arc::clone(&policy));
        assert!(arrives(&users, &policy, &token).await.is_ok());
    }
    assert_eq!(login.asked(), 1);
    drop(tell);
    timeout(Duration::from_secs(20), preparing)
        .await
        .expect("it goes on without policies")
        .unwrap();
}

#[tokio::test]
async fn rules_can_match_nested_claims() {
    let ann = Signer::new();
    let policy = policy(&[("enforce", json!([ann.named()]))]);
    let token = ann.token(NOW + 60, &json!({ "realm_access": { "roles": ["a", "b"] } }));
    let request = fields(&[&format!("Bearer {token}")]);
    let user = users().verify(&policy, &service(), &request, NOW).ok().flatten().unwrap();
    assert_eq!(user.claims["realm_access[roles]"], ["a", "b"]);
}
