//! Link documents and their tokens.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unusable_token_is_refused_before_connecting() {
    let fixture = Fixture::start().await;
    let later = causeway_runtime::clock::unix_now() + 600;
    for (token, part) in [
        (None, "causeway link invite --for iad"),
        (Some("cwl1_x".to_owned()), "token-damaged"),
        (Some(link_token("lhr", None, later)), "link-name-clash"),
        (Some(link_token("phx", Some("lhr"), later)), "invite-for-another"),
        (Some(link_token("phx", None, 5)), "invite-expired"),
    ] {
        let found =
            validation_errors(&fixture, &[doc("Link", "phx", json!({ SECRET: token }))]).await;
        assert!(found.len() == 1 && found[0].1 == "spec.token", "{found:?}");
        assert!(found[0].2.contains(part), "{part}: {found:?}");
    }
    fixture.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn responses_never_contain_the_token() {
    let fixture = Fixture::start().await;
    let token = link_token("phx", None, causeway_runtime::clock::unix_now() + 600);
    let document = doc("Link", "phx", json!({ SECRET: token, "paused": true }));
    let planned = post(&fixture, std::slice::from_ref(&document), true).await.unwrap();
    assert!(!serde_json::to_string(&planned).unwrap().contains(&token), "{planned:?}");
    let misspelt = doc("Link", "phx", json!({ "tokn": token, SECRET: [token] }));
    let (_, problem) = post(&fixture, &[misspelt], false).await.unwrap_err();
    assert_eq!(problem.mistakes.len(), 2, "{problem:?}");
    assert!(!serde_json::to_string(&problem).unwrap().contains(&token), "{problem:?}");
    link(&fixture, "phx").await;
    // Once the link exists, its token is ignored.
    let done = applied(&fixture, &[document]).await;
    assert_eq!(done[0].action, ApplyAction::Configured);
    let Json(shown) = show(
        State(fixture.state.clone()),
        Extension(Default::default()),
        Path(("link".into(), "phx".into())),
    )
    .await
    .unwrap();
    assert!(
        shown.spec.get(SECRET).is_none() && shown.status.contains_key("trustDomain"),
        "{shown:?}"
    );
    fixture.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transit_is_turned_on_and_off() {
    let fixture = Fixture::start().await;
    link(&fixture, "phx").await;
    let transit = || fixture.state.replica.catalog().link(&"phx".parse().unwrap()).unwrap().transit;
    for on in [true, false] {
        let document = [doc("Link", "phx", json!({ "transit": on }))];
        let made = applied(&fixture, &document).await;
        assert_eq!(actions(&made), [ApplyAction::Configured]);
        let change = &made[0].changes[0];
        assert_eq!(
            (change.path.as_str(), &change.from, &change.to),
            ("spec.transit", &json!(!on), &json!(on))
        );
        assert_eq!(transit(), on);
        assert_eq!(actions(&applied(&fixture, &document).await), [ApplyAction::Unchanged]);
    }
    fixture.stop().await;
}
