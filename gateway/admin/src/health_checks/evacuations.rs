//! Reports the services whose calls an evacuation has made worse.

use super::Reason;
use super::findings::{cause, location};
use causeway_api::diagnosis::DiagnosedCause;
use causeway_api::{ImpededService, ImpededState, LocationKind};
use causeway_gateway_state::GatewayState;
use causeway_model::EvacuationScope;

pub(crate) fn causes(state: &GatewayState) -> Vec<DiagnosedCause> {
    let mut causes = Vec::new();
    for record in state.replica.catalog().evacuations() {
        let services = state.assessments.impeded_services(record);
        causes.extend(services.iter().map(|service| explain(&record.settings.scope, service)));
    }
    causes
}

fn explain(scope: &EvacuationScope, impeded: &ImpededService) -> DiagnosedCause {
    let ImpededService { service, state, percent, since, reason } = impeded;
    let remedy = match state.known() {
        Some(ImpededState::Held) => format!(
            "keep it running in {scope}, and add capacity elsewhere; the ramp then continues"
        ),
        Some(ImpededState::Degraded) => format!("repair it or add capacity outside {scope}"),
        Some(ImpededState::Retrying) => {
            format!("keep it running in {scope} until it has moved")
        }
        _ => format!(
            "keep it running in {scope}, repair it elsewhere, then repeat `causeway evacuate`"
        ),
    };
    let why = reason.as_deref().unwrap_or_default();
    let detail = format!("{state}, with {percent}% of its calls leaving {scope}, because {why}");
    let at = location(LocationKind::Service, service, &scope.cluster);
    DiagnosedCause { since: *since, ..cause(Reason::ImpededEvacuation, at, detail, remedy) }
}
