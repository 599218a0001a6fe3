//! The fields of `envoy.service.auth.v3` that the mesh sends or reads.

use prost::Message;
use std::collections::BTreeMap;

#[derive(Message)]
pub(super) struct AuthCheckRequest {
    #[prost(message, required, tag = 1)]
    pub(super) attributes: AttributeContext,
}

#[derive(Message)]
pub(super) struct AttributeContext {
    #[prost(message, required, tag = 1)]
    pub(super) source: CheckedPeer,
    #[prost(message, required, tag = 2)]
    pub(super) destination: CheckedPeer,
    #[prost(message, required, tag = 4)]
    pub(super) request: CheckedRequest,
}

#[derive(Message)]
pub(super) struct CheckedPeer {
    #[prost(message, optional, tag = 1)]
    pub(super) address: Option<CheckedAddress>,
    #[prost(string, tag = 2)]
    pub(super) service: String,
    #[prost(string, tag = 4)]
    pub(super) principal: String,
}

#[derive(Message)]
pub(super) struct CheckedAddress {
    #[prost(message, required, tag = 1)]
    pub(super) socket_address: CheckedSocket,
}

#[derive(Message)]
pub(super) struct CheckedSocket {
    #[prost(string, tag = 2)]
    pub(super) address: String,
    #[prost(uint32, tag = 3)]
    pub(super) port_value: u32,
}

#[derive(Message)]
pub(super) struct CheckedTime {
    #[prost(uint64, tag = 1)]
    pub(super) seconds: u64,
    #[prost(uint32, tag = 2)]
    pub(super) nanos: u32,
}

#[derive(Message)]
pub(super) struct CheckedRequest {
    #[prost(message, required, tag = 1)]
    pub(super) time: CheckedTime,
    #[prost(message, required, tag = 2)]
    pub(super) http: CheckedHttp,
}

#[derive(Message)]
pub(super) struct CheckedHttp {
    #[prost(string, tag = 1)]
    pub(super) id: String,
    #[prost(string, tag = 2)]
    pub(super) method: String,
    #[prost(btree_map = "string, string", tag = 3)]
    pub(super) headers: BTreeMap<String, String>,
    #[prost(string, tag = 4)]
    pub(super) path: String,
    #[prost(string, tag = 5)]
    pub(super) host: String,
    #[prost(string, tag = 6)]
    pub(super) scheme: String,
    #[prost(int64, tag = 9)]
    pub(super) size: i64,
    #[prost(string, tag = 10)]
    pub(super) protocol: String,
    #[prost(string, tag = 11)]
    pub(super) body: String,
    #[prost(bytes, tag = 12)]
    pub(super) raw_body: Vec<u8>,
}

#[derive(Message)]
pub(super) struct AuthCheckResponse {
    #[prost(message, required, tag = 1)]
    pub(super) status: AuthStatus,
    #[prost(message, required, tag = 2)]
    pub(super) denied_response: DeniedHttpResponse,
    #[prost(message, required, tag = 3)]
    pub(super) ok_response: OkHttpResponse,
}

#[derive(Message)]
pub(super) struct AuthStatus {
    #[prost(int32, tag = 1)]
    pub(super) code: i32,
}

#[derive(Message)]
pub(super) struct DeniedHttpResponse {
    #[prost(message, required, tag = 1)]
    pub(super) status: AuthStatus,
    #[prost(message, repeated, tag = 2)]
    pub(super) headers: Vec<HeaderValueOption>,
    #[prost(bytes, tag = 3)]
    pub(super) body: Vec<u8>,
}

#[derive(Message)]
pub(super) struct OkHttpResponse {
    #[prost(message, repeated, tag = 2)]
    pub(super) headers: Vec<HeaderValueOption>,
    #[prost(string, repeated, tag = 5)]
    pub(super) headers_to_remove: Vec<String>,
    #[prost(message, repeated, tag = 6)]
    pub(super) response_headers_to_add: Vec<HeaderValueOption>,
    #[prost(message, repeated, tag = 7)]
    pub(super) query_parameters_to_set: Vec<QueryParameter>,
    #[prost(string, repeated, tag = 8)]
    pub(super) query_parameters_to_remove: Vec<String>,
}

#[derive(Message)]
pub(super) struct QueryParameter {
    #[prost(string, tag = 1)]
    pub(super) key: String,
    #[prost(string, tag = 2)]
    pub(super) value: String,
}

#[derive(Message)]
pub(super) struct HeaderValueOption {
    #[prost(message, required, tag = 1)]
    pub(super) header: AuthHeader,
    #[prost(message, optional, tag = 2)]
    pub(super) append: Option<BoolValue>,
    #[prost(int32, tag = 3)]
    pub(super) append_action: i32,
}

#[derive(Message)]
pub(super) struct AuthHeader {
    #[prost(string, tag = 1)]
    pub(super) key: String,
    #[prost(bytes, tag = 2)]
    pub(super) value: Vec<u8>,
    #[prost(bytes, tag = 3)]
    pub(super) raw_value: Vec<u8>,
}

#[derive(Message)]
pub(super) struct BoolValue {
    #[prost(bool, tag = 1)]
    pub(super) value: bool,
}
