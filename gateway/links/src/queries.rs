//! Answers the questions of a linked gateway, which arrive on further streams of its connection.

use crate::bench;
use causeway_gateway_state::evacuation::report_to_peer;
use causeway_gateway_state::telemetry::{export_stats, trace_linked_call};
use causeway_gateway_state::token_bucket::DebtBucket;
use causeway_gateway_state::{GatewayState, refusal};
use causeway_model::{ClusterFacts, ReasonCode};
use causeway_transport::{Connection, FrameReader, FrameWriter, RecvStream, SendStream};
use causeway_wire::telemetry::links::{LinkQuery, link_format};
use std::time::{Duration, Instant};

/// Questions per connection: 5 per second. One may add up an hour of traffic.
const INTERVAL: Duration = Duration::from_millis(200);
const BURST: u32 = 10;
/// How long a question may take to arrive, and its answer to be sent.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Answers one question at a time until the connection closes.
pub(crate) async fn serve(
    state: GatewayState,
    connection: Connection,
    asker: ClusterFacts,
    protocol: u16,
) {
    let mut limit = DebtBucket::new(INTERVAL, BURST);
    while let Ok((send, receive)) = connection.accept_bi().await {
        while let Err(due) = limit.try_take(Instant::now()) {
            tokio::time::sleep_until(due.into()).await;
        }
        let answering = answer(&state, &connection, &asker, link_format(protocol), (send, receive));
        if let Err(error) = tokio::time::timeout(TIMEOUT, answering).await {
            tracing::debug!(cluster = %asker.name, %error, "a query was not answered");
        }
    }
}

async fn answer(
    state: &GatewayState,
    connection: &Connection,
    asker: &ClusterFacts,
    format: u16,
    (send, receive): (SendStream, RecvStream),
) {
    let mut writer = FrameWriter::new(send);
    let mut reader = FrameReader::new(receive);
    let query = reader.next::<LinkQuery>().await.inspect_err(|error| {
        tracing::debug!(cluster = %asker.name, %error, "cannot read a query");
    });
    let reply: LinkQuery = match query {
        Ok(Some(LinkQuery::AskStats(ask))) => {
            let telemetry = state.telemetry.clone();
            let asker = asker.clone();
            let add_up = move || export_stats(&telemetry, &asker, ask.seconds);
            for page in state.telemetry.link_threads.run(add_up).await {
                if writer.send_in(format, &LinkQuery::from(page)).await.is_err() {
                    return;
                }
            }
            let _ = writer.finish();
            return;
        }
        Ok(Some(LinkQuery::AskCall(call))) => {
            match trace_linked_call(&state.telemetry, &state.workloads, asker, &call) {
                Ok(trace) => trace.into(),
                Err(error) => error.into_refusal(0).into(),
            }
        }
        Ok(Some(LinkQuery::AskEvacuation(ask))) => report_to_peer(state, asker, ask).await.into(),
        Ok(Some(LinkQuery::StartBench(_))) => {
            let receiving = bench::receive(state.clone(), connection.clone(), writer, reader);
            state.tasks.spawn("link bench", receiving);
            return;
        }
        _ => refusal(0, ReasonCode::Unsupported, "this release does not know the question").into(),
    };
    if writer.send_in(format, &reply).await.is_ok() {
        let _ = writer.finish();
    }
}
