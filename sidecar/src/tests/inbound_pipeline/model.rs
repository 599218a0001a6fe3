//! The documented behavior, written without the product's code.

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Via {
    Mesh,
    /// Through the mesh, to another service on the same application port.
    SharedPort,
    NoSidecar,
    Ingress,
}

impl Via {
    pub(super) const ALL: [Self; 4] =
        [Self::Mesh, Self::SharedPort, Self::NoSidecar, Self::Ingress];
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Wire {
    Http1,
    Http2,
    Grpc,
    Upgrade,
    Raw,
}

impl Wire {
    pub(super) const ALL: [Self; 5] =
        [Self::Http1, Self::Http2, Self::Grpc, Self::Upgrade, Self::Raw];
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Source {
    Anyone,
    Account(&'static str),
    Network,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Rule {
    pub(super) allows: bool,
    pub(super) from: Source,
    pub(super) path: Option<&'static str>,
    pub(super) group: Option<&'static str>,
    pub(super) subject: Option<&'static str>,
}

pub(super) const ALLOW: Rule =
    Rule { allows: true, from: Source::Anyone, path: None, group: None, subject: None };
pub(super) const DENY: Rule = Rule { allows: false, ..ALLOW };

/// How the authorization server is asked. `/public` is exempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Check {
    HttpGroup,
    HttpGroupAndToken,
    Grpc,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Scenario {
    /// Without rules, there is no policy.
    pub(super) rules: Vec<Rule>,
    pub(super) reads_tokens: bool,
    pub(super) check: Option<Check>,
    /// The burst of a limit of one request per second and client.
    pub(super) burst: Option<u64>,
    pub(super) has_new_defaults: bool,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Call {
    pub(super) id: u64,
    pub(super) via: Via,
    pub(super) wire: Wire,
    pub(super) path: &'static str,
    pub(super) cookie: Option<&'static str>,
    /// What the client itself sends.
    pub(super) group: Option<&'static str>,
    pub(super) token: Option<&'static str>,
}

impl Call {
    pub(super) fn new(via: Via, cookie: &'static str) -> Self {
        Self {
            id: 0,
            via,
            wire: Wire::Http1,
            path: "/orders",
            cookie: Some(cookie),
            group: None,
            token: None,
        }
    }

    fn normal_path(&self) -> &'static str {
        self.path.trim_start_matches("/public/..")
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Outcome {
    Served,
    Denied,
    InvalidToken,
    RateLimited,
    ServerDenied,
    ServerFailed,
}

/// What the client, the authorization server and the application see of a call.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Observation {
    pub(super) outcome: Outcome,
    pub(super) checks: usize,
    pub(super) received: Vec<String>,
}

/// What rules know of a request's path, group or subject.
#[derive(Clone, Copy)]
enum Fact {
    Is(Option<&'static str>),
    /// It may still become whatever helps the caller.
    Open,
    /// It cannot be seen, which counts against the caller.
    Hidden,
}

impl Scenario {
    /// `take_permit` counts the call toward its limit, and tells whether it is within it.
    pub(super) fn predict(&self, call: &Call, take_permit: impl FnMut() -> bool) -> Observation {
        let mut checks = 0;
        let result = match call.wire {
            Wire::Raw => self.connection(call),
            _ => self.request(call, &mut checks, take_permit),
        };
        match result {
            Ok(record) => Observation { outcome: Outcome::Served, checks, received: vec![record] },
            Err(outcome) => Observation { outcome, checks, received: Vec::new() },
        }
    }

    fn connection(&self, call: &Call) -> Result<String, Outcome> {
        // TLS passthrough declares that the port carries no requests
        let needs_token = self.reads_tokens && call.via != Via::Ingress;
        require(self.check.is_none() && !needs_token, Outcome::Denied)?;
        self.apply_rules(call.via, [Fact::Hidden; 3])?;
        Ok(call.id.to_string())
    }

    fn request(
        &self,
        call: &Call,
        checks: &mut usize,
        mut take_permit: impl FnMut() -> bool,
    ) -> Result<String, Outcome> {
        self.apply_rules(call.via, [Fact::Open; 3])?;
        let mut count = || require(!self.limits(call.via) || take_permit(), Outcome::RateLimited);
        let path = Fact::Is(Some(call.normal_path()));
        let Call { mut group, mut token, .. } = *call;
        match (self.check, call.normal_path()) {
            (None, _) | (Some(Check::Grpc), "/public") => {}
            (Some(check), "/public") => {
                group = None;
                if check == Check::HttpGroupAndToken && self.has_new_defaults {
                    token = None;
                }
            }
            (Some(check), _) => {
                let sets_token = check != Check::HttpGroup;
                let keeps_own = !self.has_new_defaults && token.is_some();
                if keeps_own {
                    self.subject(token)?;
                }
                let subject = if sets_token { Fact::Open } else { self.subject(token)? };
                self.apply_rules(call.via, [path, Fact::Open, subject])?;
                count()?;
                *checks = 1;
                require(call.cookie.is_some(), Outcome::ServerDenied)?;
                require(call.cookie != Some("crash"), Outcome::ServerFailed)?;
                group = call.cookie;
                let may_deny = self.rules.iter().any(|rule| !rule.allows && rule.subject.is_some());
                let is_ignored =
                    !self.has_new_defaults && !may_deny && self.subject(call.cookie).is_err();
                if sets_token && !keeps_own && !is_ignored {
                    token = call.cookie;
                }
            }
        }
        self.apply_rules(call.via, [path, Fact::Is(group), self.subject(token)?])?;
        if *checks == 0 {
            count()?;
        }
        let reads_paths = self.check.is_some() || self.rules.iter().any(|rule| rule.path.is_some());
        let path = if reads_paths { call.normal_path() } else { call.path };
        Ok(format!("{} {path} {}", call.id, group.unwrap_or_default()))
    }

    fn limits(&self, via: Via) -> bool {
        match via {
            Via::Mesh | Via::Ingress => self.burst.is_some(),
            Via::NoSidecar => self.burst.is_some() && self.has_new_defaults,
            Via::SharedPort => false,
        }
    }

    fn subject(&self, token: Option<&'static str>) -> Result<Fact, Outcome> {
        require(!self.reads_tokens || token != Some("expired"), Outcome::InvalidToken)?;
        Ok(Fact::Is(token))
    }

    fn apply_rules(&self, via: Via, facts: [Fact; 3]) -> Result<(), Outcome> {
        let matching: Vec<_> = self.rules.iter().filter(|rule| rule.matches(via, facts)).collect();
        let is_allowed = !matching.is_empty() && matching.iter().all(|rule| rule.allows);
        require(self.rules.is_empty() || is_allowed, Outcome::Denied)
    }
}

impl Rule {
    fn matches(&self, via: Via, facts: [Fact; 3]) -> bool {
        let is_from = match (self.from, via) {
            (Source::Anyone, _) => true,
            (Source::Network, Via::Ingress) => !self.allows,
            (Source::Network, _) => via == Via::NoSidecar,
            // it could be any workload
            (Source::Account(_), Via::NoSidecar) => !self.allows,
            (Source::Account(account), Via::Ingress) => account == "edge",
            (Source::Account(account), _) => account == "web",
        };
        let holds = |(wanted, fact): (Option<&str>, Fact)| match fact {
            _ if wanted.is_none() => true,
            Fact::Is(value) => value == wanted,
            Fact::Open => self.allows,
            Fact::Hidden => !self.allows,
        };
        is_from && [self.path, self.group, self.subject].into_iter().zip(facts).all(holds)
    }
}

fn require(holds: bool, otherwise: Outcome) -> Result<(), Outcome> {
    if holds { Ok(()) } else { Err(otherwise) }
}
