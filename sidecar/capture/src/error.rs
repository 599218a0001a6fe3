//! Capture errors, with advice for operators.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

/// Why capture could not be installed, removed or inspected.
#[derive(Debug, thiserror::Error)]
pub enum CaptureError {
    /// A required program is missing.
    #[error("{tool:?} not found in PATH; install the package {package}")]
    ToolMissing {
        /// The program.
        tool: String,
        /// The package that provides it in most distributions.
        package: &'static str,
    },
    /// The process lacks the privilege to change the network.
    #[error(
        "changing the network of this host or container needs CAP_NET_ADMIN: run as root, use \
         ExecStartPre=+ in systemd, or use a Kubernetes init container with \
         securityContext.capabilities.add: [NET_ADMIN]{}",
        stderr_suffix(.stderr)
    )]
    NotPermitted {
        /// The program's error output; empty if none was run.
        stderr: String,
    },
    /// The kernel lacks a feature that a rule needs.
    #[error(
        "this kernel has no {feature} (module {module}): load it with `modprobe {module}` on the \
         host, or use --capture vip, which needs no rules; nft output: {stderr}"
    )]
    MissingKernelFeature {
        /// The missing feature.
        feature: &'static str,
        /// The kernel module that provides it.
        module: &'static str,
        /// The error output of `nft`.
        stderr: String,
    },
    /// [`crate::install_once`] found the rules of another configuration.
    #[error(
        "capture rules with other settings are installed already and may not be replaced; on \
         Kubernetes, recreate the pod"
    )]
    AlreadyInstalled,
    /// A program failed.
    #[error("`{command}` failed: {stderr}")]
    Failed {
        /// The program with its arguments.
        command: String,
        /// Its error output.
        stderr: String,
    },
    /// A program could not be run.
    #[error("cannot run `{command}`: {source}")]
    Spawn {
        /// The program with its arguments.
        command: String,
        /// The cause.
        source: io::Error,
    },
    /// A sysctl could not be changed.
    #[error(
        "cannot write {value:?} to {path}: {source}; if /proc/sys is read-only, set it from \
         outside with docker run --sysctl net.ipv4.ip_unprivileged_port_start=0, or with the pod's \
         securityContext.sysctls in Kubernetes"
    )]
    Sysctl {
        /// The file in /proc/sys.
        path: &'static str,
        /// The value to write.
        value: String,
        /// The cause.
        source: io::Error,
    },
    /// A file could not be read or written.
    #[error("cannot {what} {}: {source}", path.display())]
    File {
        /// The operation, such as "read" or "write".
        what: &'static str,
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
}

fn stderr_suffix(stderr: &str) -> String {
    if stderr.is_empty() { String::new() } else { format!("; output: {stderr}") }
}

impl CaptureError {
    /// The stable name of this error in logs and metrics.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::ToolMissing { .. } => "tool_missing",
            Self::NotPermitted { .. } => "not_permitted",
            Self::MissingKernelFeature { .. } => "kernel_lacks",
            Self::AlreadyInstalled => "already_installed",
            Self::Failed { .. } | Self::Spawn { .. } => "command_failed",
            Self::Sysctl { .. } => "sysctl_failed",
            Self::File { .. } => "file_failed",
        }
    }
}

/// Why a socket for captured traffic could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum CaptureSocketError {
    /// The process lacks the privilege for a transparent socket.
    #[error(
        "redirected UDP needs CAP_NET_RAW or CAP_NET_ADMIN, and this process has neither ({addr}: \
         {source}): grant one of them (AmbientCapabilities=CAP_NET_RAW, capabilities.add: \
         [NET_RAW]), or use --capture vip, which needs none"
    )]
    NotTransparent {
        /// The address to bind.
        addr: SocketAddr,
        /// The OS error.
        source: io::Error,
    },
    /// The local route for virtual addresses is missing.
    #[error(
        "cannot bind the virtual address {addr}: it has no local route; run `causeway sidecar init \
         --capture vip` (or redirect) before starting the sidecar"
    )]
    NoRoute {
        /// The address.
        addr: SocketAddr,
    },
    /// The port is privileged.
    #[error(
        "cannot bind {addr}: ports below net.ipv4.ip_unprivileged_port_start need \
         CAP_NET_BIND_SERVICE; lower that limit with `causeway sidecar init --unprivileged-ports`, \
         or grant the capability"
    )]
    PortDenied {
        /// The address.
        addr: SocketAddr,
    },
    /// Another socket has the port, on this address or the wildcard address.
    #[error(
        "cannot bind {addr}: the port is in use, on this address or the wildcard address; make the \
         application listen on a specific address, or use --capture redirect"
    )]
    InUse {
        /// The address.
        addr: SocketAddr,
    },
    /// Any other socket error.
    #[error("cannot {what} the socket for {addr}: {source}")]
    System {
        /// The operation, such as "open" or "bind".
        what: &'static str,
        /// The address.
        addr: SocketAddr,
        /// The OS error.
        source: io::Error,
    },
}

impl CaptureSocketError {
    pub(crate) fn system(what: &'static str, addr: SocketAddr) -> impl Fn(io::Error) -> Self {
        move |source| Self::System { what, addr, source }
    }

    /// The stable name of this error in logs and metrics.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::NotTransparent { .. } => "capability_missing",
            Self::NoRoute { .. } => "route_missing",
            Self::PortDenied { .. } => "address_denied",
            Self::InUse { .. } => "address_in_use",
            Self::System { .. } => "socket_error",
        }
    }
}
