//! The documented differences between nginx and the ingress.

use super::message::Message;

/// What the two sides have received in one exchange.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Observed {
    /// How often the backend has received the request.
    deliveries: usize,
    request: Message,
    response: Message,
}

impl Observed {
    pub(super) fn new(mut requests: Vec<Message>, response: Message) -> Self {
        let deliveries = requests.len();
        Self { deliveries, request: requests.pop().unwrap_or_default(), response }
    }

    pub(super) fn differences(&self, other: &Self) -> Vec<String> {
        if self.deliveries != other.deliveries {
            return vec![format!("{} deliveries against {}", self.deliveries, other.deliveries)];
        }
        let mut kinds = Vec::new();
        for part in self.request.differences(&other.request) {
            kinds.push(format!("request: {part}"));
        }
        for part in self.response.differences(&other.response) {
            kinds.push(format!("response: {part}"));
        }
        if self.has_capitalized_names() != other.has_capitalized_names() {
            kinds.push("the case of header names".to_owned());
        }
        kinds
    }

    fn has_capitalized_names(&self) -> bool {
        let mut headers = self.request.headers.iter().chain(&self.response.headers);
        headers.any(|(name, _)| name.contains(char::is_uppercase))
    }
}

/// A row of the table in the manual.
pub(super) struct Rule {
    pub(super) row: &'static str,
    /// Removes the difference from what nginx and the ingress have delivered.
    remove: fn(&mut Observed, &mut Observed),
}

impl Rule {
    /// Removes its difference, and returns whether there was one.
    pub(super) fn explains(&self, nginx: &mut Observed, ingress: &mut Observed) -> bool {
        let before = nginx.differences(ingress);
        (self.remove)(nginx, ingress);
        nginx.differences(ingress) != before
    }
}

pub(super) const RULES: &[Rule] = &[
    Rule {
        row: "Header names",
        remove: |nginx, ingress| {
            for observed in [nginx, ingress] {
                let headers = observed.request.headers.iter_mut();
                for (name, _) in headers.chain(&mut observed.response.headers) {
                    name.make_ascii_lowercase();
                }
            }
        },
    },
    Rule {
        row: "Request headers with `_`",
        remove: |_, ingress| ingress.request.remove(|name| name.contains('_')),
    },
    Rule {
        row: "A client's `forwarded` and other `x-forwarded-*`",
        remove: |nginx, _| nginx.request.remove_all(&["forwarded", "x-forwarded-prefix"]),
    },
    Rule {
        row: "`x-forwarded-client-cert`",
        remove: |_, ingress| ingress.request.remove_all(&["x-forwarded-client-cert"]),
    },
    Rule {
        row: "A request body without a length",
        remove: |nginx, ingress| {
            if ingress.request.values("transfer-encoding") == ["chunked"] {
                ingress.request.remove_all(&["transfer-encoding"]);
                nginx.request.remove_all(&["content-length"]);
            }
        },
    },
    Rule {
        row: "`POST`, `PUT` and `PATCH` without a body",
        remove: |nginx, ingress| {
            let is_added = nginx.request.values("content-length").is_empty();
            if is_added && ingress.request.values("content-length") == ["0"] {
                ingress.request.remove_all(&["content-length"]);
            }
        },
    },
    Rule {
        row: "`expect: 100-continue`",
        remove: |_, ingress| ingress.request.remove_all(&["expect"]),
    },
    Rule {
        row: "`te: trailers`",
        remove: |_, ingress| {
            if ingress.request.values("connection") == ["te"] {
                ingress.request.remove_all(&["te", "connection"]);
            }
        },
    },
    Rule {
        row: "`server` and `date` of a response",
        remove: |nginx, ingress| {
            nginx.response.remove_all(&["server", "date"]);
            ingress.response.remove_all(&["server", "date"]);
        },
    },
    Rule {
        row: "`x-accel-*` in a response",
        remove: |_, ingress| ingress.response.remove(|name| name.starts_with("x-accel-")),
    },
    Rule {
        row: "`content-type` with status 204 over HTTP/2",
        remove: |_, ingress| {
            if ingress.response.first_line.starts_with("HTTP/2 204") {
                ingress.response.remove_all(&["content-type"]);
            }
        },
    },
    Rule {
        row: "The framing of a response",
        remove: |nginx, ingress| {
            for Observed { response, .. } in [nginx, ingress] {
                response.first_line = response.first_line.replace("HTTP/1.0", "HTTP/1.1");
                response.remove_all(&["connection", "transfer-encoding"]);
                if response.values("content-length") == ["0"] {
                    response.remove_all(&["content-length"]);
                }
            }
        },
    },
];
