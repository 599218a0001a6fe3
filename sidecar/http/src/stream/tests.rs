//! Tests of frame decoding and of reading messages from a stream.

use super::*;
use crate::frame::{HttpFrameKind, MAX_HEAD, data, frame, header, trailers};
use crate::head::ResponseHead;
use causeway_model::ReasonCode;
use http::StatusCode;
use http_body_util::BodyExt;
use proptest::prelude::*;
use std::collections::VecDeque;

struct ScriptedChunks(VecDeque<Result<Bytes, MessageReadError>>);

impl ChunkSource for ScriptedChunks {
    fn poll_chunk(&mut self, _: &mut Context<'_>) -> Poll<Result<Option<Bytes>, MessageReadError>> {
        Poll::Ready(self.0.pop_front().transpose())
    }
}

fn script(
    chunks: impl IntoIterator<Item = Result<Bytes, MessageReadError>>,
) -> MessageReader<ScriptedChunks> {
    MessageReader::new(ScriptedChunks(chunks.into_iter().collect()))
}

fn head(empty: bool) -> Bytes {
    let mut headers = HeaderMap::new();
    headers.insert("content-length", 5.into());
    frame(&ResponseHead::new(StatusCode::OK, headers, empty)).unwrap()
}

#[tokio::test]
async fn a_body_is_read_through_its_trailers() {
    let mut headers = HeaderMap::new();
    headers.insert("grpc-status", 0.into());
    let chunks = [
        vec![head(false)],
        data(b"hel".to_vec().into()),
        data(b"lo".to_vec().into()),
        vec![trailers(&headers).unwrap()],
    ];
    let mut reader = script(chunks.concat().into_iter().map(Ok));
    let head: ResponseHead = reader.head().await.unwrap();
    let body = reader.body(&head.headers, head.empty);
    assert_eq!(body.size_hint().exact(), Some(5));
    let all = body.collect().await.unwrap();
    assert_eq!(all.trailers(), Some(&headers));
    assert_eq!(all.to_bytes(), "hello");
}

#[tokio::test]
async fn end_of_stream_is_signaled_with_the_last_bytes() {
    let mut body =
        script(data(b"hello".to_vec().into()).into_iter().map(Ok)).body(&HeaderMap::new(), false);
    assert!(!body.is_end_stream());
    body.frame().await.unwrap().unwrap();
    assert!(body.is_end_stream());
}

#[tokio::test]
async fn a_truncated_message_is_an_error() {
    let cut = data(b"hello".to_vec().into()).concat();
    for (last, reason) in [
        (None, "stream-closed"),
        (Some(MessageReadError::Reset(32)), "tcp-reset"),
        (Some(MessageReadError::ConnectionLost(ReasonCode::TimedOut)), "timed-out"),
    ] {
        let chunks = [Ok(Bytes::from(cut.clone()).slice(..6))].into_iter().chain(last.map(Err));
        let error = script(chunks).body(&HeaderMap::new(), false).collect().await.unwrap_err();
        assert_eq!(error.reason().as_str(), reason);
    }
    let twice = [head(false), head(false)].map(Ok);
    let mut reader = script(twice);
    let _first: ResponseHead = reader.head().await.unwrap();
    let error = reader.body(&HeaderMap::new(), false).collect().await.unwrap_err();
    assert_eq!(error.reason().as_str(), "protocol-violation");
}

fn raw_frame(kind: HttpFrameKind, payload: &[u8]) -> Vec<u8> {
    [&header(kind, payload.len()).unwrap()[..], payload].concat()
}

fn read(
    chunks: impl IntoIterator<Item = Bytes>,
) -> Result<(Vec<MessagePiece>, bool), HttpFrameError> {
    let mut decoder = HttpFrameDecoder::default();
    let mut pieces = Vec::new();
    for chunk in chunks {
        decoder.push(chunk);
        while let Some(piece) = decoder.next()? {
            match (pieces.last_mut(), piece) {
                (Some(MessagePiece::Data(before)), MessagePiece::Data(more)) => {
                    *before = [before.clone(), more].concat().into();
                }
                (_, piece) => pieces.push(piece),
            }
        }
    }
    Ok((pieces, decoder.is_at_boundary()))
}

proptest! {
    #[test]
    fn frames_are_decoded_across_any_chunk_boundaries(
        head in prop::collection::vec(any::<u8>(), 0..300),
        body in prop::collection::vec(any::<u8>(), 1..300),
        trailers in prop::collection::vec(any::<u8>(), 0..50),
        cuts in prop::collection::vec(1..40_usize, 1..50),
    ) {
        let half = body.len() / 2;
        let unknown = [&[9, 0, 0, 5][..], b"later"].concat();
        let all: Bytes = [
            raw_frame(HttpFrameKind::Head, &head), unknown,
            raw_frame(HttpFrameKind::Data, &body[..half]),
            raw_frame(HttpFrameKind::Data, &body[half..]),
            raw_frame(HttpFrameKind::Trailers, &trailers),
        ].concat().into();
        let mut rest = all;
        let mut cuts = cuts.into_iter().cycle();
        let chunks = std::iter::from_fn(|| {
            let count = rest.len().min(cuts.next().unwrap());
            (count > 0).then(|| rest.split_to(count))
        });
        let (pieces, whole) = read(chunks).unwrap();
        prop_assert!(whole);
        let expected = vec![
            MessagePiece::Head(head.into()), MessagePiece::Data(body.into()),
            MessagePiece::Trailers(trailers.into())
        ];
        prop_assert_eq!(pieces, expected);
    }

    #[test]
    fn arbitrary_bytes_never_panic(
        bytes in prop::collection::vec(any::<u8>(), 0..200)
    ) {
        let _ = read([Bytes::from(bytes)]);
    }
}

#[test]
fn oversized_and_incomplete_heads_are_detected() {
    let long = HttpFrameError::Length { length: MAX_HEAD + 1, max: MAX_HEAD };
    assert_eq!(header(HttpFrameKind::Head, MAX_HEAD + 1), Err(long));
    let [_, a, b, c] = u32::try_from(MAX_HEAD + 1).unwrap().to_be_bytes();
    assert_eq!(read([Bytes::from(vec![1, a, b, c])]), Err(long));
    let (pieces, whole) =
        read([Bytes::from(raw_frame(HttpFrameKind::Head, b"hello")).slice(..7)]).unwrap();
    assert!(pieces.is_empty() && !whole);
}
