//! Handover messages, one JSON document per packet. Pure.

use serde::{Deserialize, Serialize};
use std::net::SocketAddr;

/// The protocol version. On a mismatch, the old process must be stopped first.
pub(super) const VERSION: u32 = 1;

/// A message from the new process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "say", rename_all = "kebab-case")]
pub(super) enum SuccessorMessage {
    /// Requests the handover.
    Hello {
        /// [`VERSION`].
        version: u32,
        /// Whether it understands [`PredecessorMessage::Flows`].
        #[serde(default)]
        forwards_flows: bool,
    },
    /// The new process is now serving.
    Ready,
}

/// A message from the old process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "say", rename_all = "kebab-case")]
pub(super) enum PredecessorMessage {
    /// The handover is refused.
    Refused {
        /// The reason.
        why: String,
    },
    /// Describes the descriptors in this packet. All of them are sent after the hello, and any
    /// added since after [`SuccessorMessage::Ready`].
    Offer {
        /// One item per descriptor, in order.
        items: Vec<DescriptorInfo>,
        /// Whether another offer follows.
        more: bool,
    },
    /// Describes the descriptors in this packet as [retained flows](super::RetainedFlow).
    Flows {
        /// The source and destination of each.
        addresses: Vec<(SocketAddr, SocketAddr)>,
    },
    /// The old process has stopped accepting new work.
    Leaving,
}

/// Describes one descriptor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct DescriptorInfo {
    pub(super) kind: DescriptorKind,
    /// The name that the process uses for it.
    pub(super) name: String,
    /// The bound address, if it is a socket.
    pub(super) addr: Option<SocketAddr>,
}

/// The kind of a descriptor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum DescriptorKind {
    /// The directory lock.
    Lock,
    /// A listening TCP socket.
    Tcp,
    /// A UDP socket.
    Udp,
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn messages_read_back() {
        let item = DescriptorInfo {
            kind: DescriptorKind::Tcp,
            name: "listen".into(),
            addr: "127.0.0.1:1".parse().ok(),
        };
        let offer = PredecessorMessage::Offer { items: vec![item], more: true };
        let text = serde_json::to_string(&offer).unwrap();
        assert_eq!(
            text,
            concat!(
                r#"{"say":"offer","items":[{"kind":"tcp","name":"listen","addr":"127.0.0.1:1"}],"#,
                r#""more":true}"#
            )
        );
        assert_eq!(serde_json::from_str::<PredecessorMessage>(&text).unwrap(), offer);
        let ready = serde_json::to_string(&SuccessorMessage::Ready).unwrap();
        assert_eq!(
            serde_json::from_str::<SuccessorMessage>(&ready).unwrap(),
            SuccessorMessage::Ready
        );
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(bytes: Vec<u8>) {
            let _ = serde_json::from_slice::<PredecessorMessage>(&bytes);
            let _ = serde_json::from_slice::<SuccessorMessage>(&bytes);
        }
    }
}
