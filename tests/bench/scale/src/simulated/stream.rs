//! The control stream of a simulated sidecar. Its methods return `None` if it has failed.

use causeway_model::WorkloadId;
use causeway_transport::{Connection, FrameReader, FrameWriter};
use causeway_wire::control::{Hello, ToGateway, ToSidecar, own_version};

pub(super) struct SimulatedStream {
    pub(super) connection: Connection,
    writer: FrameWriter,
    reader: FrameReader,
}

impl SimulatedStream {
    pub(super) async fn open(connection: Connection, workload: Option<WorkloadId>) -> Option<Self> {
        let (send, receive) = connection.open_bi().await.ok()?;
        let writer = FrameWriter::new(send);
        let reader = FrameReader::new(receive);
        let mut stream = Self { connection, writer, reader };
        stream.send(Hello { version: own_version(), workload }).await?;
        matches!(stream.receive().await?, ToSidecar::Welcome(_)).then_some(stream)
    }

    pub(super) async fn send(&mut self, message: impl Into<ToGateway>) -> Option<()> {
        self.writer.send(&message.into()).await.ok()
    }

    pub(super) async fn receive(&mut self) -> Option<ToSidecar> {
        match self.reader.next().await.ok()?? {
            ToSidecar::Refused(refusal) => {
                eprintln!("a gateway refused a request: {}", refusal.message);
                None
            }
            message => Some(message),
        }
    }
}
