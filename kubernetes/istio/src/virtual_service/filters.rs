//! Converts a rule's request and response actions to route filters.

use super::audience::RouteAudience;
use super::condition::{MatchCondition, MatchException};
use super::destination::to_backend;
use super::paths::PathSet;
use crate::ConversionContext;
use crate::duration::span;
use crate::fields::UnreadFields;
use crate::finding::{ObjectFindings, validation_error};
use causeway_model::route::Filters;
use serde_json::{Map, Value, json};

/// Collects the filters of a rule, validating each as it is added.
#[derive(Default)]
pub(super) struct FilterBuilder {
    pub(super) list: Vec<Value>,
    /// Whether a filter responds, so that no backend is needed.
    pub(super) responds_directly: bool,
    /// The replacement for the matched prefix, if any.
    pub(super) prefix: Option<Value>,
    /// The replacement for the request's host.
    host: Option<Value>,
}

impl FilterBuilder {
    /// Adds the filter converted from `value` at `path`.
    fn add(&mut self, path: &str, value: &Value, filter: Value, findings: &mut ObjectFindings<'_>) {
        match validation_error::<Filters>(&json!([filter])) {
            Some(mistake) => findings.refuse(path, value, mistake),
            None => self.list.push(filter),
        }
    }

    /// Converts the `headers` of a rule or of its only destination.
    pub(super) fn headers(&mut self, value: &Value, path: &str, findings: &mut ObjectFindings<'_>) {
        let mut fields = UnreadFields::new(value, path, findings);
        for (side, filter) in
            [("request", "requestHeaderModifier"), ("response", "responseHeaderModifier")]
        {
            let path = fields.path_of(side);
            let Some(value) = fields.take(side) else { continue };
            let mut given = UnreadFields::new(value, &path, findings);
            let removed: Vec<Value> =
                given.texts("remove", findings).into_iter().flatten().map(Value::from).collect();
            let mut modifier = vec![("remove", removed)];
            for action in ["set", "add"] {
                let pairs = given.fields(action, findings).into_iter().flat_map(UnreadFields::rest);
                modifier.push((
                    action,
                    pairs
                        .filter_map(|(name, path, value)| {
                            self.header(side, name, &path, value, findings)
                        })
                        .collect(),
                ));
            }
            given.refuse_rest("unknown field", findings);
            let removed = &modifier[0].1;
            let others = modifier.iter().skip(1).flat_map(|(_, headers)| headers);
            if others.clone().any(|header| removed.contains(&header["name"])) {
                findings.refuse(
                    &path,
                    value,
                    "Istio removes headers first, but routes remove them last: do not remove a \
                     header that you set or add",
                );
            }
            self.modify(filter, &path, value, modifier, findings);
        }
        fields.refuse_rest("unknown field", findings);
    }

    /// Merges into the header modifier `filter`, which a rule may have only once.
    fn modify(
        &mut self,
        filter: &'static str,
        path: &str,
        value: &Value,
        modifier: Vec<(&str, Vec<Value>)>,
        findings: &mut ObjectFindings<'_>,
    ) {
        let index = self.list.iter().position(|built| built.get(filter).is_some());
        let before = index.map(|index| self.list.remove(index)[filter].take());
        let mut all = before.and_then(|before| before.as_object().cloned()).unwrap_or_default();
        for (action, headers) in modifier.into_iter().filter(|(_, headers)| !headers.is_empty()) {
            let list = all.entry(action).or_insert_with(|| json!([]));
            list.as_array_mut().into_iter().for_each(|list| list.extend(headers.iter().cloned()));
        }
        if !all.is_empty() {
            self.add(path, value, json!({ filter: all }), findings);
        }
    }

    /// Converts a header to set or add. The host goes into a rewrite filter instead.
    fn header(
        &mut self,
        side: &str,
        name: &str,
        path: &str,
        value: &Value,
        findings: &mut ObjectFindings<'_>,
    ) -> Option<Value> {
        let text = value.as_str().unwrap_or_default();
        if text.contains('%') {
            findings.refuse(
                path,
                value,
                "routes can only set fixed values: let the application set this header",
            );
            return None;
        }
        if side == "request" && (name.eq_ignore_ascii_case("host") || name == ":authority") {
            self.host = Some(value.clone());
            return None;
        }
        Some(json!({ "name": name, "value": value }))
    }

    /// Converts `rewrite`. The path replacement depends on how the path was matched.
    pub(super) fn rewrite(
        &mut self,
        fields: &mut UnreadFields<'_>,
        conditions: &[MatchCondition],
        findings: &mut ObjectFindings<'_>,
    ) {
        let path = fields.path_of("rewrite");
        let value = fields.take("rewrite");
        let mut rewrite = Map::new();
        if let Some(value) = value {
            let mut given = UnreadFields::new(value, &path, findings);
            self.host = given.take("authority").cloned().or_else(|| self.host.take());
            if let Some(uri) = given.text("uri", findings) {
                match new_path(uri, conditions) {
                    Ok(new) => {
                        self.prefix =
                            new.as_ref().and_then(|new| new.get("replacePrefixMatch").cloned());
                        rewrite.extend(new.map(|new| ("path".to_owned(), new)));
                    }
                    Err(advice) => findings.refuse(&given.path_of("uri"), &uri, advice),
                }
            }
            given.refuse_rest(
                "routes replace a whole path or its prefix: write a rule for each path",
                findings,
            );
        }
        rewrite.extend(self.host.take().map(|host| ("hostname".to_owned(), host)));
        if !rewrite.is_empty() {
            self.add(
                &path,
                value.unwrap_or(&Value::Null),
                json!({ "urlRewrite": rewrite }),
                findings,
            );
        }
    }

    pub(super) fn redirect(
        &mut self,
        fields: &mut UnreadFields<'_>,
        audience: RouteAudience<'_>,
        findings: &mut ObjectFindings<'_>,
    ) {
        let path = fields.path_of("redirect");
        let Some(value) = fields.take("redirect") else { return };
        let mut given = UnreadFields::new(value, &path, findings);
        let mut redirect = Map::from_iter([("statusCode".to_owned(), json!(301))]);
        redirect
            .extend(given.take("redirectCode").map(|code| ("statusCode".to_owned(), code.clone())));
        redirect.extend(given.take("scheme").map(|scheme| ("scheme".to_owned(), scheme.clone())));
        let is_plain = !redirect.contains_key("scheme") && audience.gateway.is_none();
        let replaced = |uri: &Value| {
            ("path".to_owned(), json!({ "type": "ReplaceFullPath", "replaceFullPath": uri }))
        };
        redirect.extend(given.take("uri").map(replaced));
        if let Some(authority) = given.text("authority", findings) {
            let (host, port) = authority
                .split_once(':')
                .map_or((authority, None), |(host, port)| (host, port.parse().ok()));
            redirect.insert("hostname".to_owned(), host.into());
            // Without a port, the redirect would keep the port of the request.
            let plain = is_plain.then_some(80);
            redirect.extend(port.or(plain).map(|port: u16| ("port".to_owned(), port.into())));
        }
        redirect.extend(given.take("port").map(|port| ("port".to_owned(), port.clone())));
        match given.text("derivePort", findings) {
            Some("FROM_PROTOCOL_DEFAULT") if is_plain => {
                redirect.insert("scheme".to_owned(), "http".into());
            }
            Some("FROM_REQUEST_PORT") if redirect.contains_key("scheme") => {
                findings.refuse(
                    &given.path_of("derivePort"),
                    &"FROM_REQUEST_PORT",
                    "specify the port",
                );
            }
            Some("FROM_REQUEST_PORT") => drop(redirect.remove("port")),
            _ => {}
        }
        given.refuse_rest("unknown field", findings);
        self.responds_directly = true;
        self.add(&path, value, json!({ "requestRedirect": redirect }), findings);
    }

    pub(super) fn direct_response(
        &mut self,
        fields: &mut UnreadFields<'_>,
        findings: &mut ObjectFindings<'_>,
    ) {
        let path = fields.path_of("directResponse");
        let Some(value) = fields.take("directResponse") else { return };
        let mut given = UnreadFields::new(value, &path, findings);
        let status = given.number("status", findings).unwrap_or_default();
        if (400..=599).contains(&status) {
            self.add(&path, value, abort_filter(status), findings);
        } else {
            findings.refuse(
                &given.path_of("status"),
                &status,
                "routes can only respond with 400 to 599: let a service send this response",
            );
        }
        given.leave_out_rest(
            "the mesh generates its own response body: let a service respond if this body matters",
            findings,
        );
        self.responds_directly = true;
    }

    pub(super) fn cors(
        &mut self,
        fields: &mut UnreadFields<'_>,
        findings: &mut ObjectFindings<'_>,
    ) {
        let path = fields.path_of("corsPolicy");
        let Some(value) = fields.take("corsPolicy") else { return };
        let mut given = UnreadFields::new(value, &path, findings);
        let mut cors = Map::new();
        let mut origins = given.texts("allowOrigin", findings).unwrap_or_default();
        for (path, origin) in given.items("allowOrigins", findings) {
            let mut origin = UnreadFields::new(origin, &path, findings);
            origins.extend(origin.text("exact", findings));
            let advice =
                "routes match exact origins or a host suffix, such as https://*.shop.example";
            origin.leave_out_rest(advice, findings);
        }
        cors.insert("allowOrigins".to_owned(), json!(origins));
        for list in ["allowMethods", "allowHeaders", "exposeHeaders"] {
            cors.extend(given.texts(list, findings).map(|texts| (list.to_owned(), json!(texts))));
        }
        if given.flag("allowCredentials", findings) {
            cors.insert("allowCredentials".to_owned(), true.into());
        }
        let age = span(&mut given, "maxAge", findings);
        cors.extend(age.map(|age| ("maxAge".to_owned(), age.get().as_secs().max(1).into())));
        given.leave_out_rest("preflight requests are answered for any origin", findings);
        self.add(&path, value, json!({ "cors": cors }), findings);
    }

    pub(super) fn fault(
        &mut self,
        fields: &mut UnreadFields<'_>,
        findings: &mut ObjectFindings<'_>,
    ) {
        let path = fields.path_of("fault");
        let Some(value) = fields.take("fault") else { return };
        let mut given = UnreadFields::new(value, &path, findings);
        let mut fault = Map::new();
        for part in ["delay", "abort"] {
            let Some(mut one) = given.fields(part, findings) else { continue };
            let mut built = Map::new();
            let percent = percentage(&mut one, findings);
            built.extend(
                span(&mut one, "fixedDelay", findings)
                    .map(|span| ("duration".to_owned(), json!(span))),
            );
            built.extend(
                one.take("httpStatus").map(|status| ("statusCode".to_owned(), status.clone())),
            );
            let code = one
                .text("grpcStatus", findings)
                .map(|code| code.to_ascii_lowercase().replace('_', "-"));
            built.extend(code.map(|code| ("grpcStatus".to_owned(), code.into())));
            one.refuse_rest("routes support only fixed delays and HTTP or gRPC statuses", findings);
            match percent {
                Some(percent) => {
                    built.insert("percent".to_owned(), percent);
                    fault.insert(part.to_owned(), Value::Object(built));
                }
                None => findings.note(
                    &given.path_of(part),
                    value,
                    "without a percentage it affects no requests",
                ),
            }
        }
        given.refuse_rest("unknown field", findings);
        if !fault.is_empty() {
            self.add(&path, value, json!({ "faultInjection": fault }), findings);
        }
    }

    /// Converts `mirror` and `mirrors`.
    pub(super) fn mirrors(
        &mut self,
        fields: &mut UnreadFields<'_>,
        namespace: &str,
        context: &ConversionContext<'_>,
        findings: &mut ObjectFindings<'_>,
    ) {
        let mut mirrors = Vec::new();
        let path = fields.path_of("mirror");
        if let Some(value) = fields.take("mirror") {
            let share = percent_value(fields, "mirrorPercentage", findings)
                .or_else(|| fields.take("mirrorPercent").cloned())
                .or_else(|| fields.take("mirror_percent").cloned());
            mirrors.push((path, value, share));
        }
        for (path, item) in fields.items("mirrors", findings) {
            let mut item = UnreadFields::new(item, &path, findings);
            let share = percentage(&mut item, findings);
            let destination = item.take("destination").unwrap_or(&Value::Null);
            mirrors.push((item.path_of("destination"), destination, share));
            item.refuse_rest("unknown field", findings);
        }
        for (path, value, share) in mirrors {
            if let Some((mirror, _)) = to_backend(value, &path, namespace, context, findings) {
                let percent = share.unwrap_or_else(|| json!(100));
                let filter =
                    json!({ "requestMirror": { "backendRef": mirror, "percent": percent } });
                self.add(&path, value, filter, findings);
            }
        }
    }
}

/// Converts the `headers` of one of several destinations.
pub(super) fn backend_filters(
    value: &Value,
    path: &str,
    findings: &mut ObjectFindings<'_>,
) -> Vec<Value> {
    let mut built = FilterBuilder::default();
    built.headers(value, path, findings);
    if let Some(host) = built.host.take() {
        built.add(path, value, json!({ "urlRewrite": { "hostname": host } }), findings);
    }
    built.list
}

/// A filter that responds to every request with `status`.
pub(super) fn abort_filter(status: u64) -> Value {
    json!({ "faultInjection": { "abort": { "statusCode": status } } })
}

/// Reads `percentage`, or the deprecated `percent`.
fn percentage(fields: &mut UnreadFields<'_>, findings: &mut ObjectFindings<'_>) -> Option<Value> {
    percent_value(fields, "percentage", findings).or_else(|| fields.take("percent").cloned())
}

/// Reads `name: { value: 5 }`. Without a value, it is 0.
fn percent_value(
    fields: &mut UnreadFields<'_>,
    name: &str,
    findings: &mut ObjectFindings<'_>,
) -> Option<Value> {
    let mut share = fields.fields(name, findings)?;
    let value = share.take("value").cloned().unwrap_or_else(|| json!(0));
    share.refuse_rest("unknown field", findings);
    Some(value)
}

/// The path modifier equivalent to rewriting `conditions` with `uri`; `None` if paths stay
/// unchanged.
///
/// # Errors
/// A route cannot express it.
fn new_path(uri: &str, conditions: &[MatchCondition]) -> Result<Option<Value>, &'static str> {
    let is_prefix =
        |condition: &MatchCondition| matches!(condition.test.path, None | Some(PathSet::Below(_)));
    if !conditions.iter().any(is_prefix) {
        return Ok(Some(json!({ "type": "ReplaceFullPath", "replaceFullPath": uri })));
    }
    if !conditions.iter().all(is_prefix) {
        return Err("it rewrites both whole paths and prefixes: write a rule for each");
    }
    // Istio replaces characters; routes replace segments.
    let slash = |condition: &MatchCondition| {
        condition.test.path.is_none()
            || condition.exceptions.iter().any(|one| matches!(one, MatchException::Path(_)))
    };
    if !uri.ends_with('/') && conditions.iter().any(slash) {
        return Err(
            "the matched prefix ends with a slash and the replacement does not, which would join \
             two segments: add a trailing slash",
        );
    }
    let same = uri == "/" && conditions.iter().all(|condition| condition.test.path.is_none());
    Ok((!same).then(|| json!({ "type": "ReplacePrefixMatch", "replacePrefixMatch": uri })))
}
