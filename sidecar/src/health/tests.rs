//! Health checks against real listeners.

use super::*;
use causeway_runtime::Metrics;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::time::timeout;

const SOON: Duration = Duration::from_secs(20);

/// Running checks and the health they last reported.
struct Running {
    told: watch::Receiver<Option<Health>>,
    readiness: Readiness,
    text: Metrics,
    app: AppConnector,
    tasks: Tasks,
}

fn service() -> ServiceName {
    "pay.shop".parse().unwrap()
}

fn run(upstream: SocketAddr, more: &str) -> Running {
    run_ports(&[(80, upstream)], more)
}

fn run_ports(ports: &[(u16, SocketAddr)], more: &str) -> Running {
    let serve: Vec<String> =
        ports.iter().map(|(port, addr)| format!("pay.shop:{port}={addr}")).collect();
    let text = format!("state-dir = \"/s\"\nserve = {serve:?}\n{more}");
    let config = SidecarConfig::from_toml(Path::new("x"), &text, Default::default()).unwrap();
    let app = AppConnector::new(&config);
    let tasks = Tasks::new();
    let readiness = Readiness::new();
    let refusing = RefusingPorts::default();
    let (said, told) = watch::channel(None);
    let said = Mutex::new(said);
    let tell: HealthCallback = Arc::new(move |_, health| {
        said.lock().unwrap().send_replace(Some(health));
    });
    let metrics = HealthMetrics::default();
    let text = Metrics::new();
    text.registry(|registry| metrics.register(registry));
    start(&config, &app, &refusing, tell, &metrics, &tasks, &readiness);
    Running { told, readiness, text, app, tasks }
}

impl Running {
    async fn becomes(&mut self, health: Health) {
        timeout(SOON, self.told.wait_for(|told| *told == Some(health))).await.unwrap().unwrap();
    }

    async fn refused(&self) {
        self.app.dial_from(&service(), 80, &[], SOON).await.unwrap_err();
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.tasks.cancel();
    }
}

async fn listener() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().unwrap();
    (listener, addr)
}

/// Listens on `addr` again.
async fn again(addr: SocketAddr) -> TcpListener {
    let socket = causeway_runtime::bind_tcp("test", "--test", addr).unwrap();
    TcpListener::from_std(socket).unwrap()
}

/// An HTTP server that responds with `status` and records each request head.
fn http(
    listener: TcpListener,
    status: watch::Receiver<&'static str>,
    heads: Arc<Mutex<Vec<String>>>,
) {
    tokio::spawn(async move {
        while let Ok((mut tcp, from)) = listener.accept().await {
            let mut head = vec![0; 4096];
            let read = tcp.read(&mut head).await.unwrap_or(0);
            head.truncate(read);
            heads.lock().unwrap().push(format!("{} {}", from.ip(), String::from_utf8_lossy(&head)));
            let answer = format!("HTTP/1.1 {}\r\nContent-Length: 0\r\n\r\n", *status.borrow());
            let _ = tcp.write_all(answer.as_bytes()).await;
        }
    });
}

#[tokio::test]
async fn an_application_that_starts_later_is_found() {
    let (closed, addr) = listener().await;
    drop(closed);
    let mut running =
        run(addr, "[[health]]\nservice = \"pay.shop\"\nkind = \"tcp\"\ninterval = \"1h\"\n");
    // Any first result makes the sidecar ready.
    timeout(SOON, running.readiness.wait()).await.unwrap();
    assert_eq!(*running.told.borrow(), None, "it was unhealthy from the start");
    let _open = again(addr).await;
    running.becomes(Health::Healthy).await;
}

#[tokio::test]
async fn http_checks_test_the_status_and_connect_like_traffic() {
    let (listener, addr) = listener().await;
    let (status, said) = watch::channel("204 No Content");
    let heads: Arc<Mutex<Vec<String>>> = Arc::default();
    http(listener, said, Arc::clone(&heads));
    let mut running = run(
        addr,
        "[[health]]\nservice = \"pay.shop\"\nkind = \"http\"\npath = \"/up?x=1\"\nexpect = \
         \"200-299\"\ninterval = \"100ms\"\nunhealthy-threshold = 2\n",
    );
    running.becomes(Health::Healthy).await;
    let head = heads.lock().unwrap()[0].clone();
    assert!(head.starts_with("127.0.0.6 GET /up?x=1 HTTP/1.1\r\n"), "{head}");
    assert!(
        head.contains("host: pay.shop\r\n") && head.contains("user-agent: causeway-health/"),
        "{head}"
    );
    status.send_replace("503 Service Unavailable");
    running.becomes(Health::Unhealthy).await;
    status.send_replace("302 Found");
    let seen = heads.lock().unwrap().len();
    timeout(SOON, async {
        while heads.lock().unwrap().len() < seen + 3 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await
    .unwrap();
    assert_eq!(*running.told.borrow(), Some(Health::Unhealthy));
    status.send_replace("200 OK");
    running.becomes(Health::Healthy).await;
    let text = running.text.encode();
    for line in [
        "causeway_sidecar_health_state{service=\"pay.shop\"} 1",
        "causeway_sidecar_health_transitions_total{service=\"pay.shop\",to=\"unhealthy\"} 1",
        "causeway_sidecar_health_checks_total{service=\"pay.shop\",result=\"failed\"}",
        "causeway_sidecar_health_check_seconds_count{service=\"pay.shop\"}",
    ] {
        assert!(text.contains(line), "no {line} in {text}");
    }
}

#[tokio::test]
async fn a_missing_or_invalid_response_fails_the_check() {
    let (mute, addr) = listener().await;
    let mut running = run(
        addr,
        "[[health]]\nservice = \"pay.shop\"\nkind = \"http\"\nstart = \"healthy\"\ntimeout = \
         \"100ms\"\ninterval = \"100ms\"\n",
    );
    running.becomes(Health::Unhealthy).await;
    tokio::spawn(async move {
        while let Ok((mut tcp, _)) = mute.accept().await {
            let _ = tcp.write_all(b"SSH-2.0-nonsense\r\n\r\n").await;
        }
    });
    let failed = "causeway_sidecar_health_checks_total{service=\"pay.shop\",result=\"failed\"} ";
    let count = || {
        let text = running.text.encode();
        let line = text.lines().find_map(|line| line.strip_prefix(failed)).unwrap().to_owned();
        line.parse::<u64>().unwrap()
    };
    let before = count();
    timeout(SOON, async {
        while count() < before + 5 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await
    .unwrap();
    assert_eq!(*running.told.borrow(), Some(Health::Unhealthy));
}

#[tokio::test]
async fn passive_health_reports_a_refusal_and_the_recovery() {
    let (closed, addr) = listener().await;
    drop(closed);
    let mut running = run(addr, "");
    assert!(running.readiness.is_ready(), "nothing is checked until something is wrong");
    running.refused().await;
    running.becomes(Health::Unhealthy).await;
    let open = again(addr).await;
    running.becomes(Health::Healthy).await;
    drop(open);
    running.refused().await;
    running.becomes(Health::Unhealthy).await;
}

#[tokio::test]
async fn a_closed_port_does_not_make_the_others_unhealthy() {
    let (open, web) = listener().await;
    let (closed, metrics) = listener().await;
    drop(closed);
    let mut running = run_ports(&[(80, web), (9090, metrics)], "");
    running.app.dial_from(&service(), 9090, &[], SOON).await.unwrap_err();
    // The refusal triggers a check of the other port.
    timeout(SOON, async {
        let passed =
            "causeway_sidecar_health_checks_total{service=\"pay.shop\",result=\"passed\"} 1";
        while !running.text.encode().contains(passed) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await
    .unwrap();
    assert_eq!(*running.told.borrow(), None);
    drop(open);
    running.refused().await;
    running.becomes(Health::Unhealthy).await;
    let _open = again(web).await;
    running.becomes(Health::Healthy).await;
}

#[tokio::test]
async fn a_stopped_application_is_detected_on_any_port() {
    let (web, one) = listener().await;
    let (metrics, two) = listener().await;
    drop((web, metrics));
    let mut running = run_ports(&[(80, one), (9090, two)], "");
    running.app.dial_from(&service(), 9090, &[], SOON).await.unwrap_err();
    running.becomes(Health::Unhealthy).await;
}

#[tokio::test]
async fn a_refused_connection_triggers_a_check() {
    let (open, addr) = listener().await;
    let mut running =
        run(addr, "[[health]]\nservice = \"pay.shop\"\nkind = \"tcp\"\ninterval = \"1h\"\n");
    running.becomes(Health::Healthy).await;
    drop(open);
    running.refused().await;
    running.becomes(Health::Unhealthy).await;
}

#[tokio::test]
async fn passive_health_can_be_disabled() {
    let (closed, addr) = listener().await;
    drop(closed);
    let text =
        format!("state-dir = \"/s\"\nserve = \"pay.shop:80={addr}\"\npassive-health = false");
    let config = SidecarConfig::from_toml(Path::new("x"), &text, Default::default()).unwrap();
    assert!(
        checked_ports(&config, &AppConnector::new(&config), &RefusingPorts::default()).is_empty()
    );
}

#[test]
fn initial_health_follows_the_start_setting() {
    let of = |more: &str| {
        let text = format!(
            "state-dir = \"/s\"\nserve = [\"pay.shop:80=127.0.0.1:1\", \
             \"pay.shop:81=127.0.0.1:2\"]\n{more}"
        );
        let config = SidecarConfig::from_toml(Path::new("x"), &text, Default::default()).unwrap();
        initial_health(&config, &RefusingPorts::default(), &service())
    };
    let check =
        |more: &str| format!("[[health]]\nservice = \"pay.shop\"\nkind = \"tcp\"\n{more}\n");
    assert_eq!(of(""), Health::Healthy);
    assert_eq!(of(&check("")), Health::Unhealthy);
    assert_eq!(of(&check("start = \"healthy\"")), Health::Healthy);
    assert_eq!(
        of(&format!("{}{}", check("port = 80"), check("port = 81\nstart = \"healthy\""))),
        Health::Unhealthy
    );
}

#[tokio::test]
async fn a_closed_port_is_unhealthy_from_the_start() {
    let (open, listens) = listener().await;
    let closed = listener().await.1;
    let config = |serve: &str| {
        let text = format!("state-dir = \"/s\"\nserve = [{serve}]");
        SidecarConfig::from_toml(Path::new("x"), &text, Default::default()).unwrap()
    };
    let up = format!("\"pay.shop:80={listens}\"");
    let down = format!("\"pay.shop:81={closed}\"");
    for (serve, health) in [
        (up.clone(), Health::Healthy),
        (down.clone(), Health::Unhealthy),
        // Clients avoid a single failing port on their own.
        (format!("{up}, {down}"), Health::Healthy),
        // A UDP port cannot be probed for a listener.
        (format!("{down}, \"pay.shop:53/udp={closed}\""), Health::Healthy),
    ] {
        let config = config(&serve);
        let refusing = RefusingPorts::find(&config, &AppConnector::new(&config)).await;
        assert_eq!(initial_health(&config, &refusing, &service()), health, "{serve}");
    }
    drop(open);

    let config = config(&down);
    let refusing = RefusingPorts::find(&config, &AppConnector::new(&config)).await;
    let (tell, mut told) = tokio::sync::mpsc::unbounded_channel();
    let tell: HealthCallback = Arc::new(move |_, health| {
        let _ = tell.send(health);
    });
    let app = AppConnector::new(&config);
    let tasks = Tasks::new();
    start(&config, &app, &refusing, tell, &HealthMetrics::default(), &tasks, &Readiness::new());
    // no check has run yet
    assert_eq!(app.closed_ports.all(), [(service(), 81)]);
    let _listener = again(closed).await;
    assert_eq!(timeout(SOON, told.recv()).await.unwrap(), Some(Health::Healthy));
    tasks.cancel();
}
