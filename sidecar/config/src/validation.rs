//! The rules that involve several settings, or several entries of one.

use crate::capture::AddressSource;
use crate::health::check_coverage;
use crate::sidecar::SidecarConfig;
use crate::spec::ServeSpec;
use causeway_model::{Locality, PortSet, ServiceName};
use causeway_runtime::ConfigSection;
use causeway_wire::control::{MAX_INSTANCE, MAX_SERVED, MAX_SUBSCRIPTIONS};
use causeway_wire::data::MAX_COMPRESSED_SERVICES;
use causeway_wire::join_token::JoinToken;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

/// Records the mistakes of `config` in `file`.
pub(crate) fn validate(file: &ConfigSection, config: &SidecarConfig) {
    check_coverage(file, &config.health, &config.serve);
    check_token(file, config);
    check_serve(file, &config.serve);
    check_listen(file, config);
    check_served(file, config, "redundancy", &config.redundancy);
    for (key, names) in [("compression", &config.compression), ("background", &config.background)] {
        check_served(file, config, key, names);
        if names.len() > MAX_COMPRESSED_SERVICES {
            file.reject(key, format!("list at most {MAX_COMPRESSED_SERVICES} services"));
        }
    }
    if config.background_dscp != 0 && config.background.is_empty() {
        file.reject("background-dscp", "it marks nothing: name a service with `background`");
    }
    check_locality(file, config);
    check_values(file, config);
}

/// With an instance name, a controller may assign further services later.
fn check_served(file: &ConfigSection, config: &SidecarConfig, key: &str, names: &[ServiceName]) {
    let is_served = |name: &&_| config.serve.iter().any(|spec| spec.service == **name);
    let unserved = names.iter().find(|name| !is_served(name));
    if let Some(name) = unserved
        && config.instance.is_none()
    {
        file.reject(
            key,
            format!("this sidecar does not serve {name}; set it where the service is served"),
        );
    }
}

fn check_token(file: &ConfigSection, config: &SidecarConfig) {
    if config.token.is_some() && config.token_file.is_some() {
        file.reject("token-file", "give either token or token-file, not both");
    }
    // an unparsable token is reported separately
    check_platform(file, config);
    let platform = config.join_with.is_some() || file.has("join-with");
    if config.token.is_none()
        && config.token_file.is_none()
        && config.state_dir.is_none()
        && !file.has("token")
        && !platform
    {
        file.reject(
            "token",
            "no way to join the cluster: give token, token-file, or a state-dir with an SVID; for \
             platform attestation, give join-with and pin",
        );
    }
    if let Some(Err(error)) = config.token.as_ref().map(|token| token.expose().parse::<JoinToken>())
    {
        file.reject("token", error.to_string());
    }
}

fn check_platform(file: &ConfigSection, config: &SidecarConfig) {
    if config.join_with.is_none() {
        return;
    }
    if config.token.is_some() || config.token_file.is_some() {
        file.reject("join-with", "give either a token or join-with, not both");
    }
    // an unparsable pin is reported separately
    if config.pin.is_none() && !file.has("pin") {
        file.reject("pin", "required with join-with: `causeway ca pin` prints it");
    }
}

fn check_serve(file: &ConfigSection, serve: &[ServeSpec]) {
    let mut ports: BTreeMap<_, Vec<_>> = BTreeMap::new();
    let mut seen = BTreeSet::new();
    for spec in serve {
        if !seen.insert((&spec.service, spec.port.key())) {
            file.reject("serve", format!("{}:{} is served twice", spec.service, spec.port.key()));
            continue;
        }
        ports.entry(&spec.service).or_default().push(spec.port);
    }
    if ports.len() > MAX_SERVED {
        file.reject(
            "serve",
            format!("{} services, a workload serves at most {MAX_SERVED}", ports.len()),
        );
    }
    for (service, list) in ports.iter().filter(|(_, list)| list.len() > PortSet::MAX) {
        file.reject(
            "serve",
            format!("{service} has {} ports, at most {} are allowed", list.len(), PortSet::MAX),
        );
    }
}

fn check_listen(file: &ConfigSection, config: &SidecarConfig) {
    let mut seen = BTreeSet::new();
    for spec in config.listen.iter().filter(|spec| spec.addr.port() != 0) {
        if !seen.insert((spec.addr, spec.udp)) {
            file.reject("listen", format!("{} is used by more than one listener", spec.addr));
        }
        if config.telemetry == Some(spec.addr) && !spec.udp {
            file.reject(
                "telemetry",
                format!("{} is already the listener for {}", spec.addr, spec.service),
            );
        }
    }
    let services: BTreeSet<_> = config.listen.iter().map(|spec| &spec.service).collect();
    if services.len() > MAX_SUBSCRIPTIONS {
        file.reject(
            "listen",
            format!("{} services, at most {MAX_SUBSCRIPTIONS} are allowed", services.len()),
        );
    }
}

fn check_locality(file: &ConfigSection, config: &SidecarConfig) {
    match (&config.region, &config.zone) {
        (Some(_), None) => file.reject("zone", "required with region"),
        (None, Some(_)) => file.reject("region", "required with zone"),
        _ => {}
    }
    for (key, value) in [("region", &config.region), ("zone", &config.zone)] {
        if value.as_ref().is_some_and(|value| value.is_empty() || value.len() > Locality::MAX_LEN) {
            file.reject(key, format!("expected 1 to {} bytes", Locality::MAX_LEN));
        }
    }
}

fn check_values(file: &ConfigSection, config: &SidecarConfig) {
    if config.capture.addresses == AddressSource::Registry && config.instance.is_none() {
        file.reject(
            "addresses",
            "registry requires instance, the platform's name for the workload",
        );
    }
    if config.instance.as_ref().is_some_and(|name| name.is_empty() || name.len() > MAX_INSTANCE) {
        file.reject(
            "instance",
            format!("expected a name of 1 to {MAX_INSTANCE} bytes, such as the UID of a pod"),
        );
    }
    if !config.inbound.probes.is_empty() && config.telemetry.is_none() {
        file.reject("telemetry", "required with inbound.probes, which are requested on its port");
    }
    let source = config.delivery_source;
    if source.is_unspecified()
        || source.is_multicast()
        || source == IpAddr::from(Ipv4Addr::LOCALHOST)
    {
        file.reject(
            "delivery-source",
            "expected an address of this host other than 127.0.0.1, such as 127.0.0.6",
        );
    }
}
