//! Converts between the Gateway API's list of filters and a struct with one field per filter.

use super::BackendRef;
use crate::route::filters::all;
use crate::route::{
    Cors, ExternalAuth, FaultInjection, HeaderModifier, Percent, RequestRedirect, UrlRewrite,
};
use crate::{BoundedVec, Since};
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The filters of a rule or backend. Their order in the document is irrelevant.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "BoundedVec<FilterDoc, 0, 16>", into = "Vec<FilterDoc>")]
pub struct Filters {
    /// Changes to request headers.
    pub request_headers: Option<HeaderModifier>,
    /// Changes to response headers.
    pub response_headers: Option<HeaderModifier>,
    /// Rewrites the host or path. Cannot be combined with a redirect.
    pub rewrite: Option<UrlRewrite>,
    /// Responds with a redirect instead of forwarding the request.
    pub redirect: Option<RequestRedirect>,
    /// Request mirrors.
    pub mirrors: Vec<RequestMirror>,
    /// Fault injection.
    pub fault: Option<FaultInjection>,
    /// The CORS policy.
    pub cors: Option<Cors>,
    /// External authorization.
    pub external_auth: Option<Box<ExternalAuth>>,
}

impl Filters {
    /// Whether there are no filters.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The schema of the filters that are allowed on a backend.
    pub(super) fn backend_schema(generator: &mut SchemaGenerator) -> Schema {
        let rule_only = ["requestRedirect", "faultInjection", "cors", "externalAuth"];
        let is_allowed = |name: &str| !rule_only.iter().any(|one| one.eq_ignore_ascii_case(name));
        let mut list = Self::json_schema(generator);
        if let Some(Value::Object(fields)) = list.pointer_mut("/items/properties") {
            fields.retain(|name, _| is_allowed(name));
        }
        if let Some(Value::Array(types)) = list.pointer_mut("/items/properties/type/enum") {
            types.retain(|name| name.as_str().is_none_or(is_allowed));
        }
        let description =
            "Filters for this backend's requests and responses, in addition to the rule's filters.";
        list.insert("description".to_owned(), description.into());
        list
    }

    /// Returns an error if any filter is not allowed on a backend.
    pub(in crate::route) fn backend_filter_error(&self) -> Option<&'static str> {
        let for_all = self.redirect.is_some()
            || self.fault.is_some()
            || self.cors.is_some()
            || self.external_auth.is_some();
        for_all.then_some(
            "requestRedirect, faultInjection, externalAuth and cors are not allowed in the filters \
             of a backend: move them to the filters of the rule",
        )
    }
}

/// Mirrors requests to another backend and discards the responses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct RequestMirror {
    /// The mirror backend. Its weight is ignored.
    pub backend_ref: BackendRef,
    /// The percentage of requests to mirror.
    #[serde(default = "all")]
    pub percent: Percent,
}

/// Maximum number of mirrors. Each costs as much as the original request.
const MAX_MIRRORS: usize = 4;

/// The document form of a filter. The field that is set determines the kind; `type` is optional.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct FilterDoc {
    /// The filter type, matching the field that is set. Optional.
    #[serde(skip_serializing_if = "Option::is_none")]
    r#type: Option<FilterType>,
    /// Modifies request headers.
    #[serde(skip_serializing_if = "Option::is_none")]
    request_header_modifier: Option<HeaderModifier>,
    /// Modifies response headers.
    #[serde(skip_serializing_if = "Option::is_none")]
    response_header_modifier: Option<HeaderModifier>,
    /// Rewrites the host or path sent to the server.
    #[serde(skip_serializing_if = "Option::is_none")]
    url_rewrite: Option<UrlRewrite>,
    /// Responds with a redirect. Omitted parts are taken from the request.
    #[serde(skip_serializing_if = "Option::is_none")]
    request_redirect: Option<RequestRedirect>,
    /// Mirrors requests to another backend and discards the responses. At most 4 mirrors.
    #[serde(skip_serializing_if = "Option::is_none")]
    request_mirror: Option<RequestMirror>,
    /// Injects faults, for testing.
    #[serde(skip_serializing_if = "Option::is_none")]
    fault_injection: Option<FaultInjection>,
    /// Cross-origin resource sharing. The sidecar responds to preflight requests itself.
    #[serde(skip_serializing_if = "Since::<3>::omit")]
    cors: Option<Cors>,
    /// Asks a server whether the request may pass, in the ingress or the caller's sidecar. To
    /// protect a service from every caller, use externalAuth in its access policy.
    #[serde(skip_serializing_if = "Since::<4>::omit")]
    external_auth: Option<Box<ExternalAuth>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
enum FilterType {
    RequestHeaderModifier,
    ResponseHeaderModifier,
    #[serde(rename = "URLRewrite")]
    UrlRewrite,
    RequestRedirect,
    RequestMirror,
    FaultInjection,
    #[serde(rename = "CORS")]
    Cors,
    ExternalAuth,
}

impl FilterDoc {
    /// Whether the format version in scope has this filter, so that more than `type` is written.
    fn is_written(&self) -> bool {
        !matches!(serde_json::to_value(self), Ok(Value::Object(doc)) if doc.len() == 1)
    }

    /// The type of the single field that is set.
    fn kind(&self) -> Result<FilterType, &'static str> {
        let given = [
            (self.request_header_modifier.is_some(), FilterType::RequestHeaderModifier),
            (self.response_header_modifier.is_some(), FilterType::ResponseHeaderModifier),
            (self.url_rewrite.is_some(), FilterType::UrlRewrite),
            (self.request_redirect.is_some(), FilterType::RequestRedirect),
            (self.request_mirror.is_some(), FilterType::RequestMirror),
            (self.fault_injection.is_some(), FilterType::FaultInjection),
            (self.cors.is_some(), FilterType::Cors),
            (self.external_auth.is_some(), FilterType::ExternalAuth),
        ];
        let mut given = given.into_iter().filter_map(|(is, kind)| is.then_some(kind));
        match (given.next(), given.next()) {
            (Some(kind), None) if self.r#type.is_none_or(|declared| declared == kind) => Ok(kind),
            (Some(_), None) => {
                Err("its type does not match its field: use the matching field, or omit type")
            }
            (None, _) => Err("it is empty: set a field such as requestHeaderModifier"),
            (Some(_), Some(_)) => Err("it contains several filters: use one list item for each"),
        }
    }
}

impl TryFrom<BoundedVec<FilterDoc, 0, 16>> for Filters {
    type Error = String;

    fn try_from(docs: BoundedVec<FilterDoc, 0, 16>) -> Result<Self, String> {
        let mut filters = Self::default();
        let mut errors = Vec::new();
        for (at, doc) in docs.into_iter().enumerate() {
            match doc.kind() {
                Err(error) => errors.push(format!("filter {at}: {error}")),
                Ok(kind) if !filters.insert(doc) => {
                    errors.push(format!(
                        "filter {at}: duplicate {kind:?}: merge it into the first one"
                    ));
                }
                Ok(_) => {}
            }
        }
        if filters.mirrors.len() > MAX_MIRRORS {
            errors.push(format!("there are more than {MAX_MIRRORS} mirrors"));
        }
        if filters.redirect.is_some() && filters.rewrite.is_some() {
            errors.push(
                "a redirected request is not forwarded: remove urlRewrite or requestRedirect"
                    .to_owned(),
            );
        }
        if errors.is_empty() { Ok(filters) } else { Err(errors.join("; ")) }
    }
}

impl Filters {
    /// Adds a filter. Returns `false` if one of its kind is already set.
    fn insert(&mut self, doc: FilterDoc) -> bool {
        fn put<T>(slot: &mut Option<T>, filter: Option<T>) -> bool {
            let free = slot.is_none() || filter.is_none();
            if filter.is_some() && free {
                *slot = filter;
            }
            free
        }
        self.mirrors.extend(doc.request_mirror);
        put(&mut self.request_headers, doc.request_header_modifier)
            && put(&mut self.response_headers, doc.response_header_modifier)
            && put(&mut self.rewrite, doc.url_rewrite)
            && put(&mut self.redirect, doc.request_redirect)
            && put(&mut self.fault, doc.fault_injection)
            && put(&mut self.cors, doc.cors)
            && put(&mut self.external_auth, doc.external_auth)
    }
}

impl From<Filters> for Vec<FilterDoc> {
    fn from(filters: Filters) -> Self {
        let none = FilterDoc::default;
        let before = [
            FilterDoc { request_header_modifier: filters.request_headers, ..none() },
            FilterDoc { response_header_modifier: filters.response_headers, ..none() },
            FilterDoc { url_rewrite: filters.rewrite, ..none() },
            FilterDoc { request_redirect: filters.redirect, ..none() },
        ];
        let mirror = |mirror| FilterDoc { request_mirror: Some(mirror), ..none() };
        let after = [
            FilterDoc { fault_injection: filters.fault, ..none() },
            FilterDoc { cors: filters.cors, ..none() },
            FilterDoc { external_auth: filters.external_auth, ..none() },
        ];
        let all = before.into_iter().chain(filters.mirrors.into_iter().map(mirror)).chain(after);
        let set = all.filter_map(|doc| Some(FilterDoc { r#type: Some(doc.kind().ok()?), ..doc }));
        set.filter(FilterDoc::is_written).collect()
    }
}
