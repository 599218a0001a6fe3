//! Converts transport errors into messages with a cause and a suggested fix.

use crate::error::CliError;
use causeway_model::ReasonCode;
use rustls::{CertificateError, Error as TlsError};
use std::io::{self, ErrorKind};
use ureq::{Error, Timeout};

const RUNNING_HINT: &str =
    "check that the gateway is running and that this is its --admin address; see its log";
const CLOCK_HINT: &str = "compare the clocks of this machine and the gateway (`date -u` on both)";
const CONTEXT_HINT: &str = "check that this is the right context; select one with --context NAME";

/// Explains a failed request to `url`. `origin` names the context used.
pub(super) fn explain(url: &str, origin: &str, error: &Error) -> CliError {
    match error {
        Error::Io(error) => {
            match error.get_ref().and_then(|inner| inner.downcast_ref::<TlsError>()) {
                Some(tls) => explain_tls(url, origin, tls),
                None => explain_io(url, error),
            }
        }
        Error::Rustls(error) => explain_tls(url, origin, error),
        Error::Timeout(which) => explain_timeout(url, *which),
        Error::HostNotFound => {
            unreachable(ReasonCode::HostNotFound, url, "the host name does not resolve")
                .fix("check the spelling, or pass --admin with an IP address")
        }
        Error::BadUri(what) => CliError::new("admin_url", format!("invalid address {url}"))
            .cause(format!("not a URL: {what}"))
            .fix("use https://HOST:PORT"),
        Error::Json(_)
        | Error::Protocol(_)
        | Error::LargeResponseHeader(..)
        | Error::BodyExceedsLimit(_) => CliError::new(
            ReasonCode::NotAGateway,
            format!("{url} did not return a valid admin API response"),
        )
        .cause(error.to_string())
        .fix("compare the releases: run `causeway --version` here and on the gateway")
        .fix("check that this is the admin address, not the telemetry address or another program"),
        other => unreachable(ReasonCode::Unreachable, url, other.to_string()).fix(RUNNING_HINT),
    }
}

fn unreachable(reason: ReasonCode, url: &str, cause: impl Into<String>) -> CliError {
    CliError::new(reason, format!("cannot reach the gateway at {url}")).cause(cause)
}

fn explain_io(url: &str, error: &io::Error) -> CliError {
    match error.kind() {
        ErrorKind::ConnectionRefused => unreachable(
            ReasonCode::Refused,
            url,
            "connection refused: nothing is listening there",
        )
        .fix(RUNNING_HINT)
        .fix("if its --admin address changed, copy its context file again or pass --admin URL"),
        ErrorKind::TimedOut | ErrorKind::WouldBlock => explain_timeout(url, Timeout::Connect),
        ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable => {
            unreachable(ReasonCode::AdminNoRoute, url, error.to_string())
                .fix("check this machine's routes and VPN")
        }
        ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::ConnectionAborted => {
            let cause = "the connection closed before a response arrived";
            unreachable(ReasonCode::Closed, url, cause).fix(
                "the gateway may be shutting down, or this is not its admin address; see its log",
            )
        }
        _ => unreachable(ReasonCode::Unreachable, url, error.to_string()).fix(RUNNING_HINT),
    }
}

fn explain_timeout(url: &str, which: Timeout) -> CliError {
    match which {
        Timeout::Connect | Timeout::Resolve => {
            unreachable(ReasonCode::AdminConnectTimeout, url, "connect timed out")
                .fix("check for a firewall in between: the admin port is TCP, usually 7444")
                .fix(RUNNING_HINT)
        }
        _ => CliError::new(
            ReasonCode::Timeout,
            format!("the gateway at {url} did not respond in time"),
        )
        .cause("the connection is established, but the request did not complete")
        .fix(
            "the registry may have lost quorum; try another gateway: `causeway status --admin \
                URL --credential FILE`",
        )
        .fix("the change may still have been applied: check before retrying"),
    }
}

fn explain_tls(url: &str, origin: &str, error: &TlsError) -> CliError {
    let distrust = |cause: String| {
        CliError::new("certificate", format!("the gateway at {url} is not trusted")).cause(cause)
    };
    match error {
        TlsError::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature,
        ) => distrust(format!("its certificate was not issued by the cluster of {origin}"))
            .fix(CONTEXT_HINT)
            .fix("if the cluster was recreated, copy its new context file"),
        TlsError::InvalidCertificate(
            CertificateError::Expired
            | CertificateError::ExpiredContext { .. }
            | CertificateError::NotValidYet
            | CertificateError::NotValidYetContext { .. },
        ) => distrust(error.to_string())
            .fix(CLOCK_HINT)
            .fix("if both are correct, restart the gateway and check its log"),
        TlsError::InvalidCertificate(
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
        ) => distrust(error.to_string())
            .fix("use the gateway's --admin address, as written in its context"),
        TlsError::InvalidMessage(_) => CliError::new(
            "not_tls",
            format!("{url} does not serve HTTPS"),
        )
        .cause(error.to_string())
        .fix("check that this is the admin address, not the telemetry address or another program"),
        other => distrust(other.to_string()).fix(CONTEXT_HINT).fix(CLOCK_HINT),
    }
}
