//! Fault injection.

use super::compiler::{RouteCompiler, ValueMatcher};
use super::request::has_header;
use causeway_model::route::{FaultInjection, GrpcCode};
use http::{HeaderMap, HeaderName, StatusCode};
use std::time::Duration;

/// The faults to inject into one request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct InjectedFault {
    /// A delay, applied before anything else.
    pub delay: Option<Duration>,
    /// An error to respond with instead of forwarding the request.
    pub abort: Option<InjectedAbort>,
}

/// An injected error response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InjectedAbort {
    /// An HTTP status.
    Http(StatusCode),
    /// A gRPC status.
    Grpc(GrpcCode),
}

/// The compiled fault injection filter of a rule.
#[derive(Clone, Debug, Default)]
pub(super) struct FaultInjector {
    fault: Option<FaultInjection>,
    abort: Option<InjectedAbort>,
    headers: Vec<(HeaderName, ValueMatcher)>,
}

impl FaultInjector {
    /// Compiles `fault`. `path` locates the filter list for error messages.
    pub(super) fn new(
        fault: Option<&FaultInjection>,
        path: &str,
        compiler: &mut RouteCompiler,
    ) -> Self {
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

    /// Selects the faults for a request with these headers. Both `random` values are in `[0, 1)`.
    pub(super) fn sample(&self, headers: &HeaderMap, random: [f64; 2]) -> InjectedFault {
        let matched = self.headers.iter().all(|(name, test)| has_header(headers, name, test));
        if !matched {
            return InjectedFault::default();
        }
        let Some(fault) = self.fault.as_ref() else {
            return InjectedFault::default();
        };
        let delay = fault.delay.filter(|delay| delay.percent.includes(random[0]));
        let abort = fault.abort.filter(|abort| abort.percent.includes(random[1]));
        InjectedFault {
            delay: delay.map(|delay| delay.duration.get()),
            abort: abort.and(self.abort),
        }
    }
}
