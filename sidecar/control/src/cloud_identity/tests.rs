use super::*;
use std::io::{Read, Write};
use std::net::TcpListener;

/// A loopback server that sends `answer` to every client.
fn service(answer: String) -> SocketAddr {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let addr = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = stream.unwrap();
            let _ = stream.read(&mut [0; 4096]);
            // The client may close before reading everything.
            let _ = stream.write_all(answer.as_bytes());
        }
    });
    addr
}

fn http(status: &str, body: &str) -> String {
    format!("HTTP/1.1 {status}\r\ncontent-length: {}\r\n\r\n{body}", body.len())
}

fn azure() -> CloudProvider {
    CloudProvider::Azure("api://causeway".to_owned())
}

#[tokio::test]
async fn the_token_is_extracted_from_the_response() {
    let answer = r#"{ "access_token": "a.b.c", "expires_in": "86399", "token_type": "Bearer" }"#;
    let evidence = azure().evidence(service(http("200 OK", answer)), b"").await.unwrap();
    assert_eq!(evidence, Evidence("a.b.c".to_owned()));
}

#[tokio::test]
async fn an_unusable_response_reports_its_url_and_a_remedy() {
    let gcp = CloudProvider::Gcp("causeway".to_owned());
    let long = "x".repeat(Evidence::MAX_LEN + 1);
    let secret = "-----BEGIN PRIVATE KEY-----\nc2VjcmV0\n-----END PRIVATE KEY-----";
    let endless = "HTTP/1.1 200 OK\r\nx: ".to_owned() + &long;
    for (cloud, answer, parts) in [
        (
            azure(),
            http("400 Bad Request", "Identity\n not found"),
            ["(Identity not found)", "managed identity"],
        ),
        (azure(), http("200 OK", "{}"), ["no access_token", "api%3A%2F%2Fcauseway"]),
        (gcp.clone(), http("404 Not Found", ""), ["404 Not Found", "service account"]),
        (gcp.clone(), http("301 Moved", ""), ["status 301", "Google Cloud"]),
        (gcp.clone(), http("200 OK", &long), ["larger than 16384 bytes", "format=full"]),
        (gcp.clone(), endless, ["cannot read the identity", "format=full"]),
        (gcp, "SSH-2.0-x\r\n".to_owned(), ["cannot read the identity", "--metadata-service"]),
        (CloudProvider::Aws, http("200 OK", "{}"), ["not valid base64", "EC2"]),
        (CloudProvider::Oci, http("200 OK", secret), ["/opc/v2/identity/key.pem", "private key"]),
    ] {
        let addr = service(answer);
        let Err(AttemptError::Fatal(error)) = cloud.evidence(addr, b"").await else {
            panic!("{parts:?}")
        };
        let message = error.to_string();
        assert!(message.contains(&format!("http://{addr}/")), "{message}");
        assert!(parts.iter().all(|part| message.contains(part)), "{parts:?}: {message}");
        assert!(error.reason() == "no-evidence" && !message.contains("c2VjcmV0"), "{message}");
    }
    let closed = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap().local_addr().unwrap();
    let Err(AttemptError::Fatal(error)) = CloudProvider::Aws.evidence(closed, b"").await else {
        panic!("it is closed")
    };
    assert!(error.to_string().contains("refused"), "{error}");
}

#[tokio::test]
async fn a_busy_service_is_retried() {
    for status in ["429 Too Many Requests", "503 Service Unavailable"] {
        let answer = azure().evidence(service(http(status, "")), b"").await;
        assert!(
            matches!(answer, Err(AttemptError::Retry(cause)) if cause.contains(status)),
            "{status}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn an_unresponsive_service_times_out() {
    let silent = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let answer = azure().evidence(silent.local_addr().unwrap(), b"").await;
    let Err(AttemptError::Fatal(error)) = answer else { panic!("it says nothing") };
    assert!(error.to_string().contains("no response within 2s"), "{error}");
}
