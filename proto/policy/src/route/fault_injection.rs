//! Trouble made on purpose.

use super::compiler::{RouteCompiler, ValueMatcher};
use super::request::has_header;
use causeway_model::route::{FaultInjection, GrpcCode};
use http::{HeaderMap, HeaderName, StatusCode};
use std::time::Duration;

/// What a request suffers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct InjectedFault {
    /// It waits, before anything else.
    pub delay: Option<Duration>,
    /// It is answered with an error, and no server sees it.
    pub abort: Option<InjectedAbort>,
}

/// An error that is answered on purpose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InjectedAbort {
    /// With this status.
    Http(StatusCode),
    /// With this gRPC status.
    Grpc(GrpcCode),
}

/// The faults of a rule.
#[derive(Clone, Debug, Default)]
pub(super) struct FaultInjector {
    fault: Option<FaultInjection>,
    abort: Option<InjectedAbort>,
    headers: Vec<(HeaderName, ValueMatcher)>,
}

impl FaultInjector {
    /// Compiles `fault`, which is one of the filters at `place`.
    pub(super) fn new(fault: Option<&FaultInjection>, path: &str, compiler: &mut RouteCompiler) -> Self {
        let Some(fault) = fault else { return Self::default() };
        let mut headers = Vec::new();
        for (at, header) in fault.headers.iter().enumerate() {
            let compiler = compiler.at(format!("{path}.faultInjection.headers[{at}]"));
            let name = compiler.record(HeaderName::from_bytes(header.name.as_str().as_bytes()));
            headers.extend(name.zip(compiler.value_matcher(&header.test)));
        }
        let abort = fault.abort.and_then(|abort| match (abort.status_code, abort.grpc_status) {
            (_, Some(code)) => Some(InjectedAbort::Grpc(code)),
            (Some(code), None) => {
                let code = u16::try_from(code.get()).unwrap_or_default();
                compiler.record(StatusCode::from_u16(code)).map(InjectedAbort::Http)
            }
            (None, None) => None,
        });
        Self { fault: Some(fault.clone()), abort, headers }
    }

    /// What a request with these headers suffers. `random` are two numbers from 0 to 1, without 1.
    pub(super) fn sample(&self, headers: &HeaderMap, random: [f64; 2]) -> InjectedFault {
        let matched = self.headers.iter().all(|(name, test)| has_header(headers, name, test));
        let Some(fault) = self.fault.as_ref().filter(|_| matched) else { return InjectedFault::default() };
        let delay = fault.delay.filter(|delay| delay.percent.includes(random[0]));
        let abort = fault.abort.filter(|abort| abort.percent.includes(random[1]));
        InjectedFault { delay: delay.map(|delay| delay.duration.get()), abort: abort.and(self.abort) }
    }
}
