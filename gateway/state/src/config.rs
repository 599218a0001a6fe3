//! Gateway configuration from flags and a TOML file with the same keys. Flags take precedence.

mod admin_name;

pub use admin_name::AdminName;
pub use causeway_otlp::{OtlpConfig, OtlpOptions};

use causeway_forwarder::{MAX_LISTENERS, MAX_THREADS};
use causeway_model::{
    ClusterId, ClusterName, GatewayName, GatewayRole, HostPort, IpNetwork, Locality, TrustDomain,
};
use causeway_runtime::{ConfigDuration, ConfigErrors, ConfigReader, ConfigSection, LogFormat};
use causeway_transport::TransportSettings;
use causeway_wire::join_token::JoinToken;
use std::io::Read;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

/// Maximum size of a join token file.
const MAX_TOKEN_FILE_BYTES: u64 = 1 << 16;

/// Raw, unvalidated command-line values.
#[derive(Clone, Debug, Default)]
pub struct GatewayOptions {
    /// `--cluster`
    pub cluster: Option<String>,
    /// `--name`
    pub name: Option<String>,
    /// `--region`
    pub region: Option<String>,
    /// `--zone`
    pub zone: Option<String>,
    /// `--data-dir`
    pub data_dir: Option<String>,
    /// `--listen`, repeatable
    pub listen: Vec<String>,
    /// `--admin`
    pub admin: Option<String>,
    /// `--admin-name`, repeatable
    pub admin_name: Vec<String>,
    /// `--telemetry`
    pub telemetry: Option<String>,
    /// `--advertise`, repeatable
    pub advertise: Vec<String>,
    /// `--trust-domain`
    pub trust_domain: Option<String>,
    /// `--cluster-id`
    pub cluster_id: Option<String>,
    /// `--join`
    pub join: Option<String>,
    /// `--join-file`
    pub join_file: Option<String>,
    /// `--role`
    pub role: Option<String>,
    /// `--election-timeout`
    pub election_timeout: Option<String>,
    /// `--seal-key-file`
    pub seal_key_file: Option<String>,
    /// `--context`
    pub context: Option<String>,
    /// `--threads`
    pub threads: Option<String>,
    /// `--datagram-size`
    pub datagram_size: Option<String>,
    /// `--tcp-fallback`
    pub tcp_fallback: Option<String>,
    /// `--tcp-listen`, repeatable
    pub tcp_listen: Vec<String>,
    /// `--prefer-network`, repeatable
    pub prefer_network: Vec<String>,
    /// `--drain`
    pub drain: Option<String>,
    /// `--log`
    pub log: Option<String>,
    /// `--log-format`
    pub log_format: Option<String>,
    /// `--otlp-*`
    pub otlp: OtlpOptions,
}

/// Who an address is advertised to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AdvertiseScope {
    /// Sidecars and gateways of this cluster, and gateways of linked clusters.
    All,
    /// Sidecars and gateways of this cluster.
    Cluster,
    /// Gateways of linked clusters.
    Link,
}

/// An address advertised in place of the listen address: `[cluster=|link=]HOST:PORT`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdvertisedAddr {
    /// Who it is advertised to.
    pub scope: AdvertiseScope,
    /// The address.
    pub addr: HostPort,
}

impl FromStr for AdvertisedAddr {
    type Err = causeway_model::ParseError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (scope, addr) = match text.split_once('=') {
            Some(("cluster", addr)) => (AdvertiseScope::Cluster, addr),
            Some(("link", addr)) => (AdvertiseScope::Link, addr),
            Some(_) => {
                let rule = "expected HOST:PORT, cluster=HOST:PORT or link=HOST:PORT";
                return Err(causeway_model::ParseError::new("advertised address", text, rule));
            }
            None => (AdvertiseScope::All, text),
        };
        Ok(Self { scope, addr: addr.parse()? })
    }
}

/// Validated gateway configuration.
#[derive(Clone, Debug)]
pub struct GatewayConfig {
    /// The cluster's name.
    pub cluster: ClusterName,
    /// Display name. `None` if none was given and the host name is not a valid one.
    pub name: Option<GatewayName>,
    /// Whether `name` was configured, and is not the host name by default.
    pub name_is_configured: bool,
    /// Where this gateway runs.
    pub locality: Locality,
    /// Directory for persistent state.
    pub data_dir: PathBuf,
    /// The overlay's UDP addresses.
    pub listen: Vec<SocketAddr>,
    /// The admin API's address, if it is served.
    pub admin: Option<SocketAddr>,
    /// Addresses at which operators reach the admin API. Contexts use the first. If empty, they are
    /// derived from `admin` and `advertise`.
    pub admin_names: Vec<AdminName>,
    /// Address of the metrics and readiness endpoints, if enabled.
    pub telemetry: Option<SocketAddr>,
    /// Addresses advertised in place of `listen`.
    pub advertise: Vec<AdvertisedAddr>,
    /// The trust domain, for the first start of a cluster.
    pub trust_domain: Option<TrustDomain>,
    /// The cluster id, for the first start of a cluster.
    pub cluster_id: Option<ClusterId>,
    /// Join token, for the first start of an additional gateway.
    pub join: Option<JoinToken>,
    /// File that contains the join token, or `-` for standard input.
    pub join_file: Option<PathBuf>,
    /// Whether this is a full gateway or a forwarder.
    pub role: GatewayRole,
    /// File with the key that seals the CA key.
    pub seal_key_file: Option<PathBuf>,
    /// Name of the CLI context to write.
    pub context: Option<String>,
    /// Number of forwarder threads, or 0 for one per core.
    pub threads: usize,
    /// QUIC and datagram settings.
    pub transport: TransportSettings,
    /// Where to accept the TCP fallback, in addition to the `listen` addresses.
    pub tcp_listen: Vec<SocketAddr>,
    /// The networks in which the addresses of linked gateways are used first.
    pub prefer_network: Vec<IpNetwork>,
    /// The registry's election timeout, if it is not the default.
    pub election_timeout: Option<Duration>,
    /// Drain timeout.
    pub drain: Duration,
    /// The log filter.
    pub log: Option<String>,
    /// The log format.
    pub log_format: LogFormat,
    /// Where to push the metrics.
    pub otlp: OtlpConfig,
}

/// Reads the flags and the file. The error lists every problem in both.
pub fn load(file: Option<&Path>, options: GatewayOptions) -> Result<GatewayConfig, ConfigErrors> {
    let reader = ConfigReader::open(file)?;
    let config = read(&reader, options);
    reader.build(config)
}

/// The flag's value, falling back to the file. An invalid flag is reported under the flag's name.
fn value<T>(section: &ConfigSection, key: &str, flag: Option<String>) -> Option<T>
where
    T: FromStr<Err: std::fmt::Display> + 'static,
{
    let flag = flag.and_then(|text| section.flag(key, &text));
    section.merged(key, flag)
}

fn values<T>(section: &ConfigSection, key: &str, flags: &[String]) -> Vec<T>
where
    T: FromStr<Err: std::fmt::Display> + 'static,
{
    let flags = flags.iter().filter_map(|text| section.flag(key, text)).collect();
    section.merged_list(key, flags)
}

fn read(reader: &ConfigReader, options: GatewayOptions) -> Option<GatewayConfig> {
    let top = reader.root();
    let cluster = value(top, "cluster", options.cluster);
    let name = value(top, "name", options.name);
    let region = value::<String>(top, "region", options.region);
    let zone = value::<String>(top, "zone", options.zone);
    let data_dir = value::<PathBuf>(top, "data-dir", options.data_dir);
    let listen = values::<SocketAddr>(top, "listen", &options.listen);
    let admin = value(top, "admin", options.admin);
    let admin_names = values(top, "admin-name", &options.admin_name);
    let telemetry = value(top, "telemetry", options.telemetry);
    let advertise = values(top, "advertise", &options.advertise);
    let trust_domain = value(top, "trust-domain", options.trust_domain);
    let cluster_id = value(top, "cluster-id", options.cluster_id);
    let join_file = value::<PathBuf>(top, "join-file", options.join_file);
    let has_joined = data_dir.as_ref().is_some_and(|dir| dir.join("node.json").exists());
    let join = join_token(top, options.join, join_file.as_deref(), has_joined);
    let role = value(top, "role", options.role).unwrap_or(GatewayRole::Gateway);
    let seal_key_file = value(top, "seal-key-file", options.seal_key_file);
    let context = value(top, "context", options.context);
    let drain = value::<ConfigDuration>(top, "drain", options.drain);
    let election_timeout = election_timeout(top, options.election_timeout);
    let log = value(top, "log", options.log);
    let log_format = value(top, "log-format", options.log_format).unwrap_or(LogFormat::Text);
    let otlp = OtlpConfig::read_without_traces(top, &options.otlp);
    let threads = value(&top.table("forwarder"), "threads", options.threads).unwrap_or(0);
    let transport = transport(&top.table("transport"), options.datagram_size, options.tcp_fallback);
    let prefer_network = values(top, "prefer-network", &options.prefer_network);
    let tcp_listen = values::<SocketAddr>(top, "tcp-listen", &options.tcp_listen);
    if !tcp_listen.is_empty() && !transport.tcp_fallback {
        top.reject("tcp-listen", "the TCP fallback is turned off: remove one of the two settings");
    }

    let required = [
        ("cluster", cluster.is_some(), "the name of this gateway's cluster, for example iad"),
        ("region", region.is_some(), "the region it runs in, for example us-ashburn-1"),
        ("zone", zone.is_some(), "the zone (availability domain) it runs in, for example AD-1"),
        ("data-dir", data_dir.is_some(), "the directory for its registry and keys"),
        ("listen", !listen.is_empty(), "the UDP address of the overlay, for example 0.0.0.0:7443"),
    ];
    for (key, given, meaning) in required {
        if !given && !top.is_rejected(key) {
            top.reject(
                key,
                format!("required, but missing: pass --{key} or set it in the file: {meaning}"),
            );
        }
    }
    check_limits(top, &listen, threads, &advertise);
    if !admin_names.is_empty() && admin.is_none() && !top.is_rejected("admin") {
        top.reject("admin-name", "the admin API is not enabled: also pass --admin IP:PORT");
    }
    if role == GatewayRole::Forwarder && join.is_none() && !has_joined {
        top.reject(
            "role",
            "a forwarder cannot be the first gateway of a cluster: pass --join with \
            a token of role forwarder",
        );
    }
    Some(GatewayConfig {
        cluster: cluster?,
        name_is_configured: name.is_some(),
        name: name.or_else(host_name),
        locality: Locality { region: region?, zone: zone? },
        data_dir: data_dir?,
        listen,
        admin,
        admin_names,
        telemetry,
        advertise,
        trust_domain,
        cluster_id,
        join,
        join_file,
        role,
        seal_key_file,
        context,
        threads,
        transport,
        tcp_listen,
        prefer_network,
        election_timeout,
        drain: drain.map_or(Duration::from_secs(15), |drain| drain.get()),
        log,
        log_format,
        otlp,
    })
}

/// With more than a second, changes would time out during each election.
fn election_timeout(top: &ConfigSection, flag: Option<String>) -> Option<Duration> {
    let timeout = value::<ConfigDuration>(top, "election-timeout", flag)?;
    if !(300..=1000).contains(&timeout.get().as_millis()) {
        top.reject("election-timeout", format!("{timeout} is out of range: use 300ms to 1s"));
    }
    Some(timeout.get())
}

fn host_name() -> Option<GatewayName> {
    rustix::system::uname().nodename().to_str().ok()?.parse().ok()
}

/// Reads the join token. It is a secret, so errors never include it. An invalid token is ignored if
/// the gateway `has_joined`, because `--join "$(causeway token create ...)"` yields nothing while
/// all gateways are stopped.
fn join_token(
    top: &ConfigSection,
    flag: Option<String>,
    file: Option<&Path>,
    has_joined: bool,
) -> Option<JoinToken> {
    let given =
        flag.or_else(|| top.secret::<String>("join").map(causeway_runtime::Secret::into_exposed));
    top.has("join");
    if given.is_some() && file.is_some() {
        top.reject("join-file", "set either join or join-file, not both");
        return None;
    }
    let (key, text) = match file {
        Some(path) => ("join-file", read_token(path)),
        None => ("join", Ok(given?)),
    };
    match text.and_then(|text| parse_token(&text)) {
        Ok(token) => Some(token),
        Err(_) if has_joined => None,
        Err(problem) => {
            top.reject(key, problem);
            None
        }
    }
}

fn read_token(path: &Path) -> Result<String, String> {
    let read = || {
        let source: Box<dyn Read> = match path.to_str() {
            Some("-") => Box::new(std::io::stdin()),
            _ => Box::new(std::fs::File::open(path)?),
        };
        let mut text = String::new();
        source.take(MAX_TOKEN_FILE_BYTES).read_to_string(&mut text).map(|_| text)
    };
    read().map_err(|error| format!("cannot read {}: {error}", path.display()))
}

fn parse_token(text: &str) -> Result<JoinToken, String> {
    match text.trim() {
        "" => Err("the token is empty, so the command that creates it probably failed: run \
            `causeway token create --role gateway` by itself to see why"
            .to_owned()),
        text => text.parse::<JoinToken>().map_err(|error| error.to_string()),
    }
}

fn check_limits(
    top: &ConfigSection,
    listen: &[SocketAddr],
    threads: usize,
    advertise: &[AdvertisedAddr],
) {
    if listen.len() > MAX_LISTENERS {
        top.reject(
            "listen",
            format!("{} addresses: at most {MAX_LISTENERS} are allowed", listen.len()),
        );
    }
    if threads > MAX_THREADS {
        top.reject(
            "forwarder",
            format!("threads = {threads}: at most {MAX_THREADS} are allowed; 0 means one per core"),
        );
    }
    if advertise.is_empty()
        && let Some(addr) = listen.iter().find(|addr| addr.ip().is_unspecified())
    {
        let problem = format!(
            "{addr} is not an address that others can reach: also pass --advertise HOST:PORT with \
             a reachable address"
        );
        top.reject("listen", problem);
    }
}

fn transport(
    table: &ConfigSection,
    datagram_size: Option<String>,
    tcp_fallback: Option<String>,
) -> TransportSettings {
    let mut settings = TransportSettings {
        datagram_size: causeway_transport::STANDARD_DATAGRAM,
        tcp_fallback: value(table, "tcp-fallback", tcp_fallback).unwrap_or(true),
        ..TransportSettings::default()
    };
    if let Some(size) = value::<u16>(table, "datagram-size", datagram_size) {
        settings.datagram_size = size;
    }
    for problem in settings.check() {
        // Only the size can be invalid, and the error already names the key.
        let rule = problem.split_once(": ").map_or(problem.as_str(), |(_, rule)| rule);
        table.reject("datagram-size", rule);
    }
    settings
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(items: &[&str]) -> Vec<String> {
        items.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn all_flag_and_file_errors_are_reported_together() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("gateway.toml");
        std::fs::write(
            &path,
            "cluster = \"IAD\"\nregoin = \"us-ashburn-1\"\nzone = \"AD-1\"\ndrain = \"soon\"\n",
        )
        .unwrap();
        let options = GatewayOptions {
            listen: text(&["nowhere"]),
            data_dir: Some("d".into()),
            ..Default::default()
        };
        let errors = load(Some(&path), options).unwrap_err().to_string();
        for part in ["IAD", "regoin", "region", "soon", "nowhere"] {
            assert!(errors.contains(part), "{part} is not in:\n{errors}");
        }
    }

    #[test]
    fn an_invalid_required_key_is_reported_once() {
        let wrong = GatewayOptions {
            cluster: Some("IAD".into()),
            region: Some("r".into()),
            zone: Some("z".into()),
            data_dir: Some("d".into()),
            listen: text(&["nowhere"]),
            ..Default::default()
        };
        let errors = load(None, wrong.clone()).unwrap_err();
        let keys: Vec<&str> = errors.errors.iter().map(|mistake| mistake.key.as_str()).collect();
        assert_eq!(keys, ["--cluster", "--listen"], "{errors}");
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("gateway.toml");
        std::fs::write(&path, "cluster = \"IAD\"\nlisten = []\n").unwrap();
        let errors =
            load(Some(&path), GatewayOptions { cluster: None, listen: Vec::new(), ..wrong })
                .unwrap_err();
        let keys: Vec<&str> = errors.errors.iter().map(|mistake| mistake.key.as_str()).collect();
        assert_eq!(keys, ["cluster", "listen"], "{errors}");
        let said = errors.to_string();
        assert_eq!(said.matches("\"IAD\"").count(), 1, "{said}");
        assert!(said.contains("listen = []: required, but missing"), "{said}");
    }

    #[test]
    fn flags_win_over_the_file_and_defaults_fill_the_rest() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("gateway.toml");
        let file = "cluster = \"iad\"\nregion = \"r\"\nzone = \"z\"\ndata-dir = \"d\"\nlisten = \
            [\"127.0.0.1:7443\"]\n";
        std::fs::write(&path, file).unwrap();
        let options = GatewayOptions { zone: Some("AD-2".into()), ..Default::default() };
        let config = load(Some(&path), options).unwrap();
        assert_eq!((config.cluster.as_str(), config.locality.zone.as_str()), ("iad", "AD-2"));
        assert_eq!((config.drain, config.role), (Duration::from_secs(15), GatewayRole::Gateway));
    }

    #[test]
    fn a_gateway_that_has_joined_needs_no_token() {
        let dir = tempfile::tempdir().unwrap();
        let (data, missing) = (dir.path().join("data"), dir.path().join("token"));
        let load = |join: Option<&str>, file: Option<&Path>| {
            let options = GatewayOptions {
                cluster: Some("iad".into()),
                region: Some("r".into()),
                zone: Some("z".into()),
                data_dir: Some(data.display().to_string()),
                listen: text(&["127.0.0.1:7443"]),
                join: join.map(Into::into),
                join_file: file.map(|file| file.display().to_string()),
                ..Default::default()
            };
            super::load(None, options)
                .map(|config| config.join.is_some())
                .map_err(|error| error.to_string())
        };
        let empty = load(Some(""), None).unwrap_err();
        assert!(
            empty.contains("join: the token is empty") && empty.contains("causeway token create"),
            "{empty}"
        );
        let unread = load(None, Some(&missing)).unwrap_err();
        assert!(unread.contains("join-file") && unread.contains("cannot read"), "{unread}");
        assert!(load(Some("x"), Some(&missing)).unwrap_err().contains("not both"));
        std::fs::create_dir(&data).unwrap();
        std::fs::write(data.join("node.json"), "{}").unwrap();
        assert_eq!(load(Some(""), None), Ok(false));
        assert_eq!(load(None, Some(&missing)), Ok(false));
    }

    #[test]
    fn a_wildcard_listen_address_requires_an_advertised_one() {
        let base = || GatewayOptions {
            cluster: Some("iad".into()),
            region: Some("r".into()),
            zone: Some("z".into()),
            data_dir: Some("d".into()),
            listen: text(&["0.0.0.0:7443"]),
            ..Default::default()
        };
        assert!(load(None, base()).unwrap_err().to_string().contains("--advertise"));
        let told = GatewayOptions {
            advertise: text(&["link=gw.example.org:7443", "cluster=10.0.0.1:7443"]),
            ..base()
        };
        assert_eq!(load(None, told).unwrap().advertise.len(), 2);
        let wrong = GatewayOptions { advertise: text(&["wan=10.0.0.1:7443"]), ..base() };
        assert!(load(None, wrong).unwrap_err().to_string().contains("cluster=HOST:PORT"));
    }
}
