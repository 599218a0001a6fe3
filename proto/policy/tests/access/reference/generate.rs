//! Random policies, and random requests that often match them.

use crate::{Ask, caller};
use causeway_model::AccessPort;
use causeway_policy::{
    AccessDecision, AccessRequest, AccessRules, Caller, Operation, flatten_claims,
};
use serde_json::{Map, Value, json};

pub(super) const SERVICES: [&str; 3] = ["pay.shop", "db.shop", "pay.ops"];
const TARGETS: [&str; 5] = ["pay.shop", "db.shop", "pay.ops", "*.shop", "*.ops"];
const NAMESPACES: [&str; 2] = ["shop", "ops"];
const PORTS: [&str; 3] = ["80", "81", "53/udp"];
const METHODS: [&str; 4] = ["GET", "POST", "POST", "get"];
/// The hosts of a request. An empty string represents an unparsable host.
const HOSTS: [&[&str]; 6] =
    [&["a.org"], &["b.org"], &["A.org"], &["x.a.org"], &["a.org", "b.org"], &["a.org", ""]];
const PATHS: [Path; 11] = [
    Path::plain("/a"),
    Path::plain("/a/b"),
    Path::plain("/b"),
    Path::plain("/shop.pay/charge"),
    Path {
        sent: "/shop.Pay/Charge",
        normal: Some("/shop.Pay/Charge"),
        lenient: "/shop.pay/charge",
    },
    Path { sent: "/A", normal: Some("/A"), lenient: "/a" },
    Path { sent: "/a/", normal: Some("/a/"), lenient: "/a" },
    Path { sent: "/a;x", normal: Some("/a;x"), lenient: "/a" },
    Path { sent: "/a/b;x/c", normal: Some("/a/b;x/c"), lenient: "/a/b/c" },
    Path { sent: "/b/..//%61/./b", normal: Some("/a/b"), lenient: "/a/b" },
    Path { sent: "/a%2fb", normal: None, lenient: "" },
];
/// The claims of end-user tokens. A request without a token has no claims.
const TOKENS: [&str; 8] = [
    "{}",
    r#"{"sub":"x"}"#,
    r#"{"sub":["z","y"]}"#,
    r#"{"sub":"z","realm":{"roles":["z","x"]}}"#,
    r#"{"sub":{"x":"x"},"realm":{"roles":"y"}}"#,
    r#"{"realm.roles":"x","realm":["x"]}"#,
    r#"{"realm[roles]":"x","roles":"x"}"#,
    r#"{"realm":{"roles":{"x":"x"},"realm.roles":"x"},"sub":"z"}"#,
];
const HEADERS: [&[&str]; 6] = [&[], &["1"], &["2"], &["1, 2"], &["1", "2"], &["3"]];

/// Rule fields, each with a generator for its value.
type Fields = [(&'static str, fn(&mut Random) -> Value)];

const FROM: &Fields = &[
    ("spiffeId", |r| {
        let below =
            r.pick(&["/*", "/ns/shop/*", "/ns/ops/*", "/ns/shop/sa/web", "/causeway/*", "/batch"]);
        json!(format!("spiffe://{}{below}", r.domain()))
    }),
    ("trustDomain", |r| json!([r.domain(), "*.mesh"][r.below(2)])),
    ("cluster", |r| json!(r.pick(&["iad", "phx", "i*", "*"]))),
    ("namespace", |r| json!(r.pick(&["shop", "ops", "*"]))),
    ("serviceAccount", |r| json!(r.pick(&["web", "web*", "job", "*"]))),
];
const NETWORK: &Fields =
    &[("cidr", |r| json!(r.pick(&["10.0.0.0/8", "10.1.0.0/16", "0.0.0.0/0", "fd00::/8"])))];
/// The addresses of unauthenticated callers, each with the networks that contain it.
const ADDRESSES: [(&str, &[&str]); 4] = [
    ("10.1.2.3", &["10.0.0.0/8", "10.1.0.0/16", "0.0.0.0/0"]),
    ("::ffff:10.2.0.1", &["10.0.0.0/8", "0.0.0.0/0"]),
    ("192.0.2.1", &["0.0.0.0/0"]),
    ("fd00::1", &["fd00::/8"]),
];
const TO: &Fields = &[
    ("ports", |r| {
        r.some(&PORTS)
            .iter()
            .map(|port| port.parse::<u16>().map_or(json!(port), |port| json!(port)))
            .collect()
    }),
    ("methods", |r| json!(r.some(&["GET", "POST"]))),
    ("hosts", |r| json!(r.some(&["a.org", "b.org", "*.org", "*.a.org"]))),
    ("paths", |r| json!(r.some(&["/a", "/a/*", "/b", "/a/b", "/*"]))),
    ("grpc", |r| json!(r.some(&["shop.Pay/Charge", "shop.Pay/*", "a/b"]))),
];
const CLAIM: &Fields = &[("sub", said), ("realm[roles]", said), ("realm.roles", said)];
const HEADER: &Fields = &[("x-tenant", |r| json!(r.some(&["1", "2", "*"])))];

fn said(r: &mut Random) -> Value {
    json!(r.some(&["x", "y", "*"]))
}

/// Every field that a rule can have.
pub(super) fn fields() -> impl Iterator<Item = &'static str> {
    [FROM, NETWORK, TO, CLAIM, HEADER].into_iter().flatten().map(|(name, _)| *name)
}

/// SplitMix64.
pub(super) struct Random(pub(super) u64);

impl Random {
    fn below(&mut self, most: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        usize::try_from((z ^ (z >> 31)) % most as u64).unwrap()
    }

    fn pick<T: Copy>(&mut self, from: &[T]) -> T {
        from[self.below(from.len())]
    }

    fn one_in(&mut self, n: usize) -> bool {
        self.below(n) == 0
    }

    /// Picks one to three items from `from`.
    fn some<T: Copy>(&mut self, from: &[T]) -> Vec<T> {
        (0..=self.below(3)).map(|_| self.pick(from)).collect()
    }

    fn domain(&mut self) -> &'static str {
        self.pick(&["iad.mesh", "phx.mesh", "new.mesh"])
    }

    /// A mapping with a nonempty random subset of `fields`.
    fn mapping(&mut self, fields: &Fields) -> Value {
        let mut map = Map::new();
        while map.is_empty() {
            for (name, value) in fields {
                if self.one_in(4) {
                    map.insert((*name).to_owned(), value(self));
                }
            }
        }
        map.into()
    }

    fn rule(&mut self) -> Value {
        let mut rule = json!({ "action": self.pick(&["allow", "allow", "deny"]) });
        for (part, fields) in [("from", FROM), ("to", TO)] {
            if !self.one_in(3) {
                rule[part] = (0..=self.below(2)).map(|_| self.mapping(fields)).collect();
            }
        }
        if let Some(from) = rule.get_mut("from").and_then(Value::as_array_mut)
            && self.one_in(3)
        {
            from.truncate(self.below(3));
            from.push(self.mapping(NETWORK));
        }
        for (part, fields) in [("claims", CLAIM), ("headers", HEADER)] {
            if self.one_in(6) {
                rule["when"][part] = self.mapping(fields);
            }
        }
        rule
    }

    pub(super) fn policies(&mut self) -> Vec<Value> {
        let policy = |r: &mut Self| {
            let list: Vec<Value> = (0..r.below(5)).map(|_| r.rule()).collect();
            json!({
                "service": r.pick(&TARGETS), "mode": r.pick(&["enforce", "enforce", "dry-run"]),
                "rules": list
            })
        };
        (0..self.below(10)).map(|_| policy(self)).collect()
    }

    pub(super) fn request(&mut self) -> Plain {
        let domain = self.domain();
        let workload = Some((self.pick(&NAMESPACES), self.pick(&["web", "web-2", "job"])));
        Plain {
            kind: self.pick(&[
                Kind::Opaque,
                Kind::Opening,
                Kind::Request,
                Kind::Request,
                Kind::Request,
            ]),
            service: self.pick(&SERVICES),
            caller: Who {
                domain,
                cluster: domain.strip_suffix(".mesh").filter(|name| *name != "new"),
                workload: if workload.is_some() && self.one_in(8) { None } else { workload },
            },
            address: self.one_in(8).then(|| self.pick(&ADDRESSES)),
            port: self.pick(&PORTS),
            method: self.pick(&METHODS),
            hosts: self.pick(&HOSTS),
            path: self.pick(&PATHS),
            token: self.pick(&TOKENS),
            headers: self.pick(&HEADERS),
        }
    }
}

/// The kind of operation, which determines the attributes available.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Opaque,
    Opening,
    Request,
}

/// The client.
#[derive(Clone, Copy, Debug)]
pub(super) struct Who {
    pub(super) domain: &'static str,
    /// The cluster of that trust domain, if it is known.
    pub(super) cluster: Option<&'static str>,
    /// The namespace and service account, or `None` for a gateway.
    pub(super) workload: Option<(&'static str, &'static str)>,
}

impl Who {
    pub(super) fn id(&self) -> String {
        let path = self.workload.map(|(namespace, account)| format!("ns/{namespace}/sa/{account}"));
        let path = path.unwrap_or_else(|| "causeway/gateway/0000000000000001".to_owned());
        format!("spiffe://{}/{path}", self.domain)
    }
}

/// A request path in its different forms.
#[derive(Clone, Copy, Debug)]
pub(super) struct Path {
    /// The path as the client sends it.
    sent: &'static str,
    /// The normalized path, if it can be normalized.
    pub(super) normal: Option<&'static str>,
    /// The path as the most lenient application interprets it.
    pub(super) lenient: &'static str,
}

impl Path {
    const fn plain(path: &'static str) -> Self {
        Self { sent: path, normal: Some(path), lenient: path }
    }
}

/// A request described as plain data.
#[derive(Clone, Debug)]
pub(super) struct Plain {
    pub(super) kind: Kind,
    pub(super) service: &'static str,
    pub(super) caller: Who,
    /// One of [`ADDRESSES`], if the caller does not prove its identity.
    pub(super) address: Option<(&'static str, &'static [&'static str])>,
    pub(super) port: &'static str,
    pub(super) method: &'static str,
    pub(super) hosts: &'static [&'static str],
    pub(super) path: Path,
    /// The claims of the end-user token, as JSON.
    pub(super) token: &'static str,
    /// The values of the `x-tenant` header, one per header line.
    pub(super) headers: &'static [&'static str],
}

impl Plain {
    /// Evaluates `rules` for this request.
    pub(super) fn decide(&self, rules: &AccessRules) -> AccessDecision {
        let (first, others) = self.hosts.split_first().unwrap();
        let mut ask = Ask::http(self.method, &format!("http://{first}{}", self.path.sent));
        for host in others {
            ask = ask.with_header("host", if host.is_empty() { "somebody@a.org" } else { host });
        }
        for line in self.headers {
            ask = ask.with_header("x-tenant", line);
        }
        ask.claims = flatten_claims(&serde_json::from_str(self.token).unwrap());
        let port = self.port.parse::<AccessPort>().unwrap().0;
        let operation = match self.kind {
            Kind::Opaque => Operation::Opaque { port },
            Kind::Opening => Operation::Opening { port },
            Kind::Request => {
                let request = AccessRequest::new(&ask.method, &ask.uri, &ask.headers, &ask.claims);
                Operation::Request { port, request }
            }
        };
        let caller = match self.address {
            Some((ip, _)) => Caller::unauthenticated(ip.parse().unwrap()),
            None => caller(&self.caller.id()),
        };
        rules.decide(&caller, &operation)
    }
}
