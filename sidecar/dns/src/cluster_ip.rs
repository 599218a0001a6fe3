//! The sidecar's own queries to the cluster DNS: the Service of a ClusterIP, and the reverse.

use crate::handler::DnsHandler;
use crate::question::DnsQuestion;
use crate::zone::{KubernetesName, ServedZones};
use causeway_model::VipName;
use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::{Name, RData, RecordType};
use std::net::IpAddr;
use std::sync::Arc;

/// The owner of an address in the Kubernetes cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AddressOwner {
    /// It is the ClusterIP of this Service.
    Service(VipName),
    /// It is not a ClusterIP.
    Other,
    /// The lookup failed or is not available.
    Unknown,
}

/// Finds Services by address. Answers go through the forwarder's cache.
#[derive(Clone, Debug)]
pub struct ClusterIpLookup(Arc<DnsHandler>);

impl ClusterIpLookup {
    pub(crate) fn new(handler: &Arc<DnsHandler>) -> Self {
        Self(Arc::clone(handler))
    }

    /// Looks up the owner of `ip`, which is unknown without [`crate::DnsConfig::kubernetes`]. The
    /// caller applies the timeout.
    pub async fn owner(&self, ip: IpAddr) -> AddressOwner {
        if !self.0.zones().has_kubernetes() {
            return AddressOwner::Unknown;
        }
        let forwarder = self.0.forwarder();
        let question = DnsQuestion::new(Name::from(ip), RecordType::PTR);
        let (Some(question), Some(forwarder)) = (question, forwarder) else {
            return AddressOwner::Unknown;
        };
        let answer = match forwarder.cached(&question) {
            Some((answer, _)) => answer,
            None => match forwarder.query(&question).await {
                Ok(answer) => answer,
                Err(_) => return AddressOwner::Unknown,
            },
        };
        let mut message = Vec::new();
        answer.write(&question, 0, &mut message);
        parse_owner(&message, self.0.zones())
    }

    /// Looks up `host`, and reports the answers to [`crate::MeshNames::observe_host`].
    pub async fn look_up_host(&self, host: &str) {
        let Ok(name) = Name::from_ascii(format!("{host}.")) else { return };
        for kind in [RecordType::A, RecordType::AAAA] {
            if let Some(question) = DnsQuestion::new(name.clone(), kind) {
                self.0.refresh(&question).await;
            }
        }
    }
}

/// Extracts the Service from an answer: SERVICE.NAMESPACE.svc.DOMAIN. Pod names have more labels.
fn parse_owner(message: &[u8], zones: &ServedZones) -> AddressOwner {
    let Ok(message) = Message::from_vec(message) else { return AddressOwner::Unknown };
    let mut services = message.answers.iter().filter_map(|record| match &record.data {
        RData::PTR(name) => match zones.find_kubernetes(name)?.1 {
            KubernetesName::Service(service) => Some(service),
            KubernetesName::Pod(_) | KubernetesName::NonExistent => None,
        },
        _ => None,
    });
    match (services.next(), message.response_code) {
        (Some(service), _) => AddressOwner::Service(service),
        (None, ResponseCode::NoError | ResponseCode::NXDomain) => AddressOwner::Other,
        (None, _) => AddressOwner::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hickory_proto::op::{MessageType, OpCode};
    use hickory_proto::rr::Record;
    use hickory_proto::rr::rdata::PTR;

    #[test]
    fn only_a_ptr_to_a_service_name_identifies_a_service() {
        let name = |text: &str| Name::from_ascii(text).unwrap();
        let zones = ServedZones::new(
            &name("mesh."),
            true,
            Some(&name("cluster.local.")),
            causeway_model::VipRange::default(),
        );
        let answered = |target: &str| {
            let mut message = Message::new(0, MessageType::Response, OpCode::Query);
            let data = RData::PTR(PTR(name(target)));
            message.add_answer(Record::from_rdata(name("1.0.96.10.in-addr.arpa."), 5, data));
            parse_owner(&message.to_vec().unwrap(), &zones)
        };
        assert_eq!(
            answered("pay.shop.svc.cluster.local."),
            AddressOwner::Service("pay.shop".parse().unwrap())
        );
        for other in
            ["10-0-0-7.pay.shop.svc.cluster.local.", "db.example.com.", "pay.shop.svc.example.com."]
        {
            assert_eq!(answered(other), AddressOwner::Other, "{other}");
        }
        assert_eq!(parse_owner(b"no message", &zones), AddressOwner::Unknown);
        let mut failed = Message::new(0, MessageType::Response, OpCode::Query);
        failed.metadata.response_code = ResponseCode::ServFail;
        assert_eq!(parse_owner(&failed.to_vec().unwrap(), &zones), AddressOwner::Unknown);
        assert_eq!(
            DnsQuestion::new(IpAddr::from([10, 96, 0, 1]).into(), RecordType::PTR).unwrap().name,
            name("1.0.96.10.in-addr.arpa.")
        );
    }
}
