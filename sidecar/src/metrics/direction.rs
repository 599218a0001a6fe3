//! The `direction` label of metrics and access log lines.

/// Direction of a connection, relative to the workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum TrafficDirection {
    /// The workload is the client.
    Outbound,
    /// The workload is the server.
    Inbound,
}

impl TrafficDirection {
    /// In the order of their discriminants.
    pub(crate) const ALL: [Self; 2] = [Self::Outbound, Self::Inbound];

    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Outbound => "outbound",
            Self::Inbound => "inbound",
        }
    }
}
