//! A gRPC client and server with a method of each kind; messages are text.

use std::fmt::Debug;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use tokio::sync::mpsc;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::codegen::tokio_stream::wrappers::ReceiverStream;
use tonic::codegen::tokio_stream::{Stream, StreamExt as _, iter};
use tonic::transport::{Endpoint, Server};
use tonic::{Code, Request, Response, Status, Streaming};
use words::words_client::WordsClient;
use words::words_server::{Words, WordsServer};

#[allow(missing_docs, unreachable_pub, clippy::all, reason = "generated")]
mod words {
    include!(concat!(env!("OUT_DIR"), "/causeway.test.Words.rs"));
}

/// Round trips on the bidirectional stream.
const ROUNDS: usize = 50;

/// A codec for plain UTF-8 text.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Text;

impl Codec for Text {
    type Encode = String;
    type Decode = String;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Text {
    type Item = String;
    type Error = Status;

    fn encode(&mut self, item: String, to: &mut EncodeBuf<'_>) -> Result<(), Status> {
        use tonic::codegen::Bytes;
        bytes::BufMut::put(to, Bytes::from(item));
        Ok(())
    }
}

impl Decoder for Text {
    type Item = String;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<String>, Status> {
        let bytes = bytes::Buf::copy_to_bytes(from, bytes::Buf::remaining(from));
        String::from_utf8(bytes.into())
            .map(Some)
            .map_err(|error| Status::internal(error.to_string()))
    }
}

struct WordsService;

type Answers = Pin<Box<dyn Stream<Item = Result<String, Status>> + Send>>;

#[tonic::async_trait]
impl Words for WordsService {
    type CountStream = Answers;
    type EchoStream = Answers;

    async fn say(&self, request: Request<String>) -> Result<Response<String>, Status> {
        match request.into_inner().as_str() {
            "" => Err(Status::invalid_argument("nothing was said")),
            said => Ok(Response::new(format!("said {said}"))),
        }
    }

    async fn count(&self, request: Request<String>) -> Result<Response<Answers>, Status> {
        let to: usize = request
            .into_inner()
            .parse()
            .map_err(|error| Status::out_of_range(format!("{error}")))?;
        Ok(Response::new(Box::pin(iter((1..=to).map(|number| Ok(number.to_string()))))))
    }

    async fn join(&self, request: Request<Streaming<String>>) -> Result<Response<String>, Status> {
        let parts: Vec<String> = request.into_inner().collect::<Result<_, _>>().await?;
        Ok(Response::new(parts.join(" ")))
    }

    async fn echo(&self, request: Request<Streaming<String>>) -> Result<Response<Answers>, Status> {
        Ok(Response::new(Box::pin(request.into_inner())))
    }
}

/// Serves forever.
pub(crate) fn serve(addr: &str) -> io::Result<()> {
    let addr: SocketAddr = addr.parse().map_err(io::Error::other)?;
    run(async { Server::builder().serve(addr, WordsServer::new(WordsService)).await })
}

/// Calls every method at `addr`, and prints the number of round trips.
pub(crate) fn call(addr: &str) -> io::Result<()> {
    let endpoint = Endpoint::from_shared(format!("http://{addr}")).map_err(io::Error::other)?;
    run(async {
        let mut words = WordsClient::new(endpoint.connect().await.map_err(io::Error::other)?);
        one(&mut words).await.map_err(io::Error::other)?;
        streams(&mut words).await.map_err(io::Error::other)
    })?;
    println!("{}", serde_json::json!({ "to_and_fro": ROUNDS }));
    Ok(())
}

type Client = WordsClient<tonic::transport::Channel>;

/// Makes one unary call that succeeds and one that returns an error status.
async fn one(words: &mut Client) -> Result<(), Status> {
    same(&*words.say("yes".to_owned()).await?.into_inner(), "said yes")?;
    match words.say(String::new()).await {
        Err(status) if status.code() == Code::InvalidArgument => {
            same(status.message(), "nothing was said")
        }
        other => Err(Status::internal(format!("a refused call: {other:?}"))),
    }
}

async fn streams(words: &mut Client) -> Result<(), Status> {
    let counted: Vec<String> =
        words.count("1000".to_owned()).await?.into_inner().collect::<Result<_, _>>().await?;
    same(&counted.len(), &1000)?;
    let parts = iter(["a", "b", "c"].map(str::to_owned));
    same(&*words.join(parts).await?.into_inner(), "a b c")?;
    // Wait for each reply before sending the next message.
    let (sender, receiver) = mpsc::channel(1);
    let mut answers = words.echo(ReceiverStream::new(receiver)).await?.into_inner();
    for number in 0..ROUNDS {
        let said = number.to_string();
        sender.send(said.clone()).await.map_err(|error| Status::internal(error.to_string()))?;
        same(&answers.message().await?, &Some(said))?;
    }
    drop(sender);
    same(&answers.message().await?, &None)
}

/// Returns an error with both values if they differ.
fn same<T: PartialEq + Debug + ?Sized>(is: &T, should: &T) -> Result<(), Status> {
    if is == should {
        Ok(())
    } else {
        Err(Status::internal(format!("{is:?} instead of {should:?}")))
    }
}

fn run<E: Into<Box<dyn std::error::Error + Send + Sync>>>(
    work: impl Future<Output = Result<(), E>>,
) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(work).map_err(io::Error::other)
}
