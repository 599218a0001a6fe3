#[allow(dead_code, reason = "other crates use the rest")]
mod tokens;

use super::*;
use causeway_model::{KeyLocation, PemCertificates};
use serde_json::json;
use tokens::{Login, Signer, keys};
use tokio::net::TcpSocket;

const SOON: Duration = Duration::from_secs(20);

fn trust(ca_file: Option<&str>) -> ServerTrust {
    ServerTrust { ca_file: ca_file.map(Into::into), setting: "issuer-ca-file" }
}

/// Trusts the CA of `login`.
fn trusting(login: &Login) -> ServerTrust {
    trust(login.ca_file().to_str())
}

fn fetcher(login: &Login) -> JwksFetcher {
    JwksFetcher::new(trusting(login))
}

/// A key source for the key set at `uri`.
fn at(uri: &str) -> KeySource {
    KeySource { location: KeyLocation::Keys(uri.parse().unwrap()), authority: None }
}

#[tokio::test]
async fn keys_are_fetched_only_from_a_trusted_server() {
    let login = Login::start(&[&Signer::new()]).await;
    let source = at(&login.uri());
    assert!(fetcher(&login).fetch(&source).await.is_ok());
    let stranger = JwksFetcher::new(trust(None)).fetch(&source).await.unwrap_err();
    assert!(stranger.to_string().contains("issuer-ca-file"), "{stranger}");
    let other = at(&format!("https://127.0.0.1:{}/", source.location.uri().server().port()));
    assert_eq!(
        fetcher(&login).fetch(&other).await.unwrap_err().reason(),
        "no-tls",
        "of another name"
    );
    let missing = JwksFetcher::new(trust(Some("/no/such/file"))).fetch(&source).await.unwrap_err();
    assert!(missing.to_string().contains("/no/such/file"), "{missing}");
    let empty = JwksFetcher::new(trust(Some("/dev/null"))).fetch(&source).await.unwrap_err();
    assert!(empty.to_string().contains("no PEM certificate found"), "{empty}");
}

#[tokio::test]
async fn the_ca_of_a_source_replaces_the_default_trust() {
    let login = Login::start(&[&Signer::new()]).await;
    let other = Login::start(&[]).await;
    let by = |login: &Login| {
        let pem: PemCertificates =
            std::fs::read_to_string(login.ca_file()).unwrap().parse().unwrap();
        Some(pem)
    };
    let source = KeySource { authority: by(&login), ..at(&login.uri()) };
    assert!(JwksFetcher::new(trust(None)).fetch(&source).await.is_ok());
    let source = KeySource { authority: by(&other), ..source };
    assert_eq!(fetcher(&login).fetch(&source).await.unwrap_err().reason(), "no-tls");
}

#[tokio::test]
async fn an_issuer_specifies_where_its_keys_are() {
    let login = Login::start(&[]).await;
    let uri = login.uri();
    let source = KeySource {
        location: KeyLocation::Discovery {
            uri: uri.parse().unwrap(),
            issuer: "https://k8s.example".to_owned(),
        },
        authority: None,
    };
    // One document serves as both the discovery document and the key set.
    let both = |issuer: &str, place: &str| {
        let mut document = keys(&[&Signer::new()]);
        (document["issuer"], document["jwks_uri"]) = (json!(issuer), json!(place));
        document.to_string()
    };
    login.say("200 OK", &both("https://k8s.example", &uri));
    assert!(!fetcher(&login).fetch(&source).await.unwrap().1.is_empty());
    assert_eq!(login.asked(), 2);
    for (document, part) in [
        (both("https://other.example", &uri), "https://other.example"),
        (both("https://k8s.example", "http://k8s.example/keys"), "https://HOST/PATH"),
        (keys(&[]).to_string(), "issuer"),
    ] {
        login.say("200 OK", &document);
        let error = fetcher(&login).fetch(&source).await.unwrap_err();
        assert!(error.reason() == "bad-discovery" && error.to_string().contains(part), "{error}");
    }
    login.say("403 Forbidden", "");
    let error = fetcher(&login).fetch(&source).await.unwrap_err();
    assert!(error.to_string().contains("system:service-account-issuer-discovery"), "{error}");
}

#[tokio::test]
async fn an_answer_that_is_no_key_set_reports_why() {
    let login = Login::start(&[]).await;
    let fetcher = fetcher(&login);
    let source = at(&login.uri());
    let long = " ".repeat(Jwks::MAX_PUBLISHED_LEN + 1);
    let endless = format!("HTTP/1.1 200 OK\r\n\r\n{long}");
    let rows = [
        ("HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{}".to_owned(), "bad-key-set"),
        (
            "HTTP/1.1 302 Found\r\nlocation: http://localhost/\r\ncontent-length: 0\r\n\r\n"
                .to_owned(),
            "bad-status",
        ),
        ("HTTP/1.1 500 No\r\ncontent-length: 0\r\n\r\n".to_owned(), "bad-status"),
        (
            format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{long}", long.len()),
            "key-set-too-long",
        ),
        (endless, "key-set-too-long"),
        (format!("HTTP/1.1 200 OK\r\nx: {long}\r\n\r\n"), "broken"),
        ("SSH-2.0\r\n\r\n".to_owned(), "broken"),
    ];
    for (answer, reason) in rows {
        login.say_raw(answer);
        let error = fetcher.fetch(&source).await.unwrap_err();
        assert_eq!(error.reason(), reason, "{error}");
    }
}

#[tokio::test]
async fn a_slow_or_dead_server_blocks_no_caller() {
    let login = Login::start(&[]).await;
    let fetcher = Arc::new(fetcher(&login));
    let source = at(&login.uri());
    login.say_raw("HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\n{\"ke");
    let asking = Arc::clone(&fetcher);
    let place = source.clone();
    let slow = tokio::spawn(async move { asking.fetch(&place).await });
    let asked = async {
        while login.asked() == 0 {
            sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(SOON, asked).await.expect("nobody asks");
    login.publish(&[&Signer::new()]);
    assert!(fetcher.fetch(&source).await.is_ok());
    assert!(!slow.is_finished(), "it was waited for");
    assert_eq!(slow.await.unwrap().unwrap_err().reason(), "timed-out");

    // Bind without listening: the port stays reserved and connections are refused.
    let gone = TcpSocket::new_v4().unwrap();
    gone.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let source = at(&format!("https://{}/", gone.local_addr().unwrap()));
    assert_eq!(fetcher.fetch(&source).await.unwrap_err().reason(), "unreachable");
}

/// Subscribes to the keys of `login`, fetching at most once per `min_interval`.
fn follow(
    login: &Login,
    min_interval: Duration,
    interval: Duration,
) -> (Arc<JwksSubscription>, JwksMetrics, Tasks, JwksGeneration) {
    follow_at(
        login,
        JwksRefreshConfig {
            min_interval,
            interval,
            initial_backoff: Duration::from_millis(5),
            ..JwksRefreshConfig::default()
        },
    )
}

fn follow_at(
    login: &Login,
    pace: JwksRefreshConfig,
) -> (Arc<JwksSubscription>, JwksMetrics, Tasks, JwksGeneration) {
    let metrics = JwksMetrics::default();
    let tasks = Tasks::new();
    let changes = JwksGeneration::default();
    let publishers = JwksClient::new(trusting(login), pace, &metrics, &tasks);
    (publishers.subscribe(at(&login.uri()), &changes), metrics, tasks, changes)
}

/// Waits until the subscription state satisfies `holds`.
async fn comes(published: &JwksSubscription, holds: impl FnMut(&JwksState) -> bool) {
    let mut state = published.state.clone();
    timeout(SOON, state.wait_for(holds)).await.expect("it did not come").unwrap();
}

#[tokio::test]
async fn the_last_keys_stay_while_the_issuer_fails() {
    let login = Login::start(&[&Signer::new()]).await;
    let short = Duration::from_millis(20);
    let (published, metrics, _tasks, changes) = follow(&login, short, short);
    comes(&published, |state| state.loaded).await;
    let first = published.current();
    login.say("503 No", "");
    comes(&published, |state| state.fetch_count > first.fetch_count + 5).await;
    let failing = published.current();
    assert!(Arc::ptr_eq(&failing.keys, &first.keys) && failing.loaded);
    assert!(
        failing.last_error.is_some_and(|cause| cause.contains("503")) && first.last_error.is_none()
    );
    assert_eq!((metrics.failing.get(), changes.get()), (1, 1));

    login.publish(&[&Signer::new()]);
    comes(&published, |state| !Arc::ptr_eq(&state.keys, &first.keys)).await;
    assert_eq!((metrics.failing.get(), changes.get()), (0, 2));
    let second = published.current();
    assert_eq!(second.last_error, None);
    comes(&published, |state| state.fetch_count > second.fetch_count + 2).await;
    assert_eq!(changes.get(), 2, "the same keys are no news");
}

#[tokio::test]
async fn cached_keys_are_dropped_after_the_maximum_staleness() {
    let ann = Signer::new();
    let login = Login::start(&[&ann]).await;
    let short = Duration::from_millis(20);
    let pace = JwksRefreshConfig {
        min_interval: short,
        interval: short,
        initial_backoff: short,
        max_staleness: short * 10,
    };
    let (published, _metrics, _tasks, changes) = follow_at(&login, pace);
    comes(&published, |state| state.loaded).await;
    login.say("503 No", "");
    comes(&published, |state| !state.loaded && state.keys.is_empty()).await;
    let forgotten = published.current();
    comes(&published, |state| state.fetch_count > forgotten.fetch_count + 2).await;
    assert_eq!(changes.get(), 2, "it is said once");
    // The same keys count as a change again once they were dropped.
    login.publish(&[&ann]);
    comes(&published, |state| state.loaded && !state.keys.is_empty()).await;
    assert_eq!(changes.get(), 3);
}

#[tokio::test]
async fn no_caller_waits_for_an_issuer_that_was_just_fetched() {
    let login = Login::start(&[&Signer::new()]).await;
    let (published, _metrics, tasks, _) = follow(&login, SOON, SOON * 2);
    assert!(published.refresh(&JwksState::default()).await, "the first time is under way");
    let seen = published.current();
    for _ in 0..100 {
        assert!(!published.refresh(&seen).await);
    }
    assert_eq!(login.asked(), 1);

    drop(published);
    let ended = async {
        while !tasks.alive().is_empty() {
            sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(SOON, ended).await.expect("it is asked though nobody wants its keys");
}

#[tokio::test]
async fn refreshes_respect_the_minimum_interval() {
    let login = Login::start(&[&Signer::new()]).await;
    let rest = Duration::from_millis(100);
    let (published, _metrics, _tasks, _) = follow(&login, rest, SOON * 2);
    let wishes = async {
        while login.asked() < 4 {
            published.refresh(&published.current()).await;
            sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(SOON, wishes).await.expect("a wish counts once the issuer has had its rest");
    let asked = login.asked_at();
    assert!(asked.windows(2).all(|pair| pair[1] - pair[0] >= rest), "{asked:?}");
}
