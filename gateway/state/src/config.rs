//! Gateway configuration from flags and a TOML file with the same keys. Flags take precedence.

mod admin_name;
mod advertised_addr;
mod ca;
mod settings;

pub use admin_name::AdminName;
pub use advertised_addr::{AdvertiseScope, AdvertisedAddr};
pub use ca::CaSettings;
pub use settings::{GatewayForwarderSettings, GatewaySettings};

use causeway_forwarder::{MAX_LISTENERS, MAX_THREADS};
use causeway_model::{ClusterName, GatewayName, GatewayRole, Locality};
use causeway_runtime::{ConfigErrors, ConfigReader, ConfigSection, SettingFlags, Settings};
use causeway_transport::TransportSettings;
use causeway_wire::join_token::JoinToken;
use std::io::Read;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Maximum size of a join token file.
const MAX_TOKEN_FILE_BYTES: u64 = 1 << 16;

/// Validated gateway configuration. Dereferences to the settings that are used as they are given.
#[derive(Clone, Debug)]
pub struct GatewayConfig {
    /// The cluster's name.
    pub cluster: ClusterName,
    /// Whether `name` was configured, and is not the host name by default.
    pub name_is_configured: bool,
    /// Where this gateway runs.
    pub locality: Locality,
    /// Directory for persistent state.
    pub data_dir: PathBuf,
    /// Join token, for the first start of an additional gateway.
    pub join: Option<JoinToken>,
    /// QUIC and datagram settings.
    pub transport: TransportSettings,
    /// The registry's election timeout, if it is not the default.
    pub election_timeout: Option<Duration>,
    /// All settings.
    pub settings: GatewaySettings,
}

impl Deref for GatewayConfig {
    type Target = GatewaySettings;

    fn deref(&self) -> &GatewaySettings {
        &self.settings
    }
}

/// Reads the flags and the file. The error lists every problem in both.
pub fn load(file: Option<&Path>, flags: SettingFlags) -> Result<GatewayConfig, ConfigErrors> {
    let reader = ConfigReader::open(file)?.with_flags(flags);
    let config = read(&reader);
    reader.build(config)
}

/// Parses and validates the TOML `text` as for a first start, without opening a file or socket.
pub fn check_text(text: &str) -> Result<(), ConfigErrors> {
    let reader = ConfigReader::parse("", text)?.without_files();
    let config = read(&reader);
    reader.build(config).map(drop)
}

fn read(top: &ConfigSection) -> Option<GatewayConfig> {
    let mut settings = GatewaySettings::read(top);
    let has_joined = settings
        .data_dir
        .as_ref()
        .is_some_and(|dir| top.may_read_files() && dir.join("node.json").exists());
    let join = join_token(top, &settings, has_joined);
    // An ignored token is not part of the effective configuration.
    settings.join.take_if(|_| join.is_none());
    let election_timeout = election_timeout(top, &settings);
    let transport = transport(top, &settings);
    check_limits(top, &settings);
    if !settings.admin_names.is_empty() && settings.admin.is_none() && !top.is_rejected("admin") {
        top.reject("admin-name", "the admin API is not enabled: also pass --admin IP:PORT");
    }
    let has_token = join.is_some() || settings.join_file.is_some() && !top.may_read_files();
    if settings.role == GatewayRole::Forwarder && !has_token && !has_joined {
        top.reject(
            "role",
            "a forwarder cannot be the first gateway of a cluster: pass --join with \
            a token of role forwarder",
        );
    }
    if settings.role == GatewayRole::Forwarder && settings.ca.certificate_file.is_some() {
        top.reject("role", "a forwarder signs no certificates: remove ca-certificate-file");
    }
    let name_is_configured = settings.name.is_some();
    settings.name = settings.name.or_else(host_name);
    Some(GatewayConfig {
        cluster: settings.cluster.clone()?,
        name_is_configured,
        locality: Locality { region: settings.region.clone()?, zone: settings.zone.clone()? },
        data_dir: settings.data_dir.clone()?,
        join,
        transport,
        election_timeout,
        settings,
    })
}

/// With more than a second, changes would time out during each election.
fn election_timeout(top: &ConfigSection, settings: &GatewaySettings) -> Option<Duration> {
    let timeout = settings.election_timeout?;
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
    settings: &GatewaySettings,
    has_joined: bool,
) -> Option<JoinToken> {
    let given = settings.join.as_ref();
    let file = settings.join_file.as_deref();
    if given.is_some() && file.is_some() {
        top.reject("join-file", "set either join or join-file, not both");
        return None;
    }
    let (key, text) = match file {
        Some(_) if !top.may_read_files() => return None,
        Some(path) => ("join-file", read_token(path)),
        None => ("join", Ok(given?.expose().clone())),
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

fn check_limits(top: &ConfigSection, settings: &GatewaySettings) {
    let listen = &settings.listen;
    let threads = settings.forwarder.threads;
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
    if settings.advertise.is_empty()
        && let Some(addr) = listen.iter().find(|addr| addr.ip().is_unspecified())
    {
        let problem = format!(
            "{addr} is not an address that others can reach: also pass --advertise HOST:PORT with \
             a reachable address"
        );
        top.reject("listen", problem);
    }
}

fn transport(top: &ConfigSection, settings: &GatewaySettings) -> TransportSettings {
    let transport = settings.transport.to_transport();
    if !settings.tcp_listen.is_empty() && !transport.tcp_fallback {
        top.reject("tcp-listen", "the TCP fallback is turned off: remove one of the two settings");
    }
    transport
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checking_text_reads_no_file() {
        let text = "cluster = 'iad'\nregion = 'r'\nzone = 'z'\ndata-dir = 'd'\n\
            listen = '127.0.0.1:1'\nrole = 'forwarder'";
        assert_eq!(check_text(&format!("{text}\njoin-file = '/dev/null/none'")), Ok(()));
        assert!(check_text(text).is_err());
    }

    #[test]
    fn defaults_need_no_quotes_and_unknown_ones_are_explained() {
        let check = |value: &str| {
            check_text(&format!(
                "cluster = 'iad'\nregion = 'r'\nzone = 'z'\ndata-dir = 'd'\n\
                 listen = '127.0.0.1:1'\ndefaults = {value}"
            ))
        };
        for value in ["0.3", "'0.3'", "0.2"] {
            assert_eq!(check(value), Ok(()));
        }
        for value in ["0.4", "0.30", "'0.3.0'", "true"] {
            let error = check(value).unwrap_err().to_string();
            for part in ["defaults", value, r#"expected "0.2" or "0.3""#] {
                assert!(error.contains(part), "{error}");
            }
        }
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
        let options = SettingFlags::default().with("listen", "nowhere").with("data-dir", "d");
        let errors = load(Some(&path), options).unwrap_err().to_string();
        for part in ["IAD", "regoin", "region", "soon", "nowhere"] {
            assert!(errors.contains(part), "{part} is not in:\n{errors}");
        }
    }

    #[test]
    fn an_invalid_required_key_is_reported_once() {
        let wrong = SettingFlags::default()
            .with("cluster", "IAD")
            .with("region", "r")
            .with("zone", "z")
            .with("data-dir", "d")
            .with("listen", "nowhere");
        let errors = load(None, wrong).unwrap_err();
        let keys: Vec<&str> = errors.errors.iter().map(|mistake| mistake.key.as_str()).collect();
        assert_eq!(keys, ["--cluster", "--listen"], "{errors}");
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("gateway.toml");
        std::fs::write(&path, "cluster = \"IAD\"\nlisten = []\n").unwrap();
        let errors = load(Some(&path), [("region", "r"), ("zone", "z"), ("data-dir", "d")].into())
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
        let options = SettingFlags::default().with("zone", "AD-2");
        let config = load(Some(&path), options).unwrap();
        assert_eq!((config.cluster.as_str(), config.locality.zone.as_str()), ("iad", "AD-2"));
        assert_eq!((config.drain, config.role), (Duration::from_secs(15), GatewayRole::Gateway));
    }

    #[test]
    fn a_gateway_that_has_joined_needs_no_token() {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("data");
        let missing = dir.path().join("token");
        let load = |join: Option<&str>, file: Option<&Path>| {
            let options = SettingFlags::default()
                .with("cluster", "iad")
                .with("region", "r")
                .with("zone", "z")
                .with("data-dir", data.display().to_string())
                .with("listen", "127.0.0.1:7443");
            let options = join.iter().fold(options, |all, token| all.with("join", token));
            let options = file.iter().fold(options, |all, file| all.with("join-file", file));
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
    fn the_join_flag_overrides_the_key_and_errors_show_neither() {
        let text = "join = 'hunter2'\ncluster = 'iad'\nregion = 'r'\nzone = 'z'\ndata-dir = 'd'\n\
            listen = '127.0.0.1:1'";
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, text).unwrap();
        for (flags, expected) in [
            (SettingFlags::default(), "join: this is not a join token"),
            ([("join", "cwj1_hunter2")].into(), "join: the join token is damaged"),
        ] {
            let said = load(Some(file.path()), flags).unwrap_err().to_string();
            assert!(said.contains(expected) && !said.contains("hunter2"), "{said}");
            assert_eq!(said.lines().count(), 1, "{said}");
        }
    }

    #[test]
    fn a_wildcard_listen_address_requires_an_advertised_one() {
        let base = || {
            SettingFlags::default()
                .with("cluster", "iad")
                .with("region", "r")
                .with("zone", "z")
                .with("data-dir", "d")
                .with("listen", "0.0.0.0:7443")
        };
        assert!(load(None, base()).unwrap_err().to_string().contains("--advertise"));
        let told = base()
            .with("advertise", "link=gw.example.org:7443")
            .with("advertise", "cluster=10.0.0.1:7443");
        assert_eq!(load(None, told).unwrap().advertise.len(), 2);
        let wrong = base().with("advertise", "wan=10.0.0.1:7443");
        assert!(load(None, wrong).unwrap_err().to_string().contains("cluster=HOST:PORT"));
    }
}
