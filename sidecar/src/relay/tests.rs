//! Reads and writes on the TCP side of a relay.

use super::*;
use proptest::prelude::*;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::task::{Context, Waker};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;

#[tokio::test]
async fn a_message_written_in_parts_is_not_delayed() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let far = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let (near, _) = listener.accept().await.unwrap();
    let mut at_once = 0;
    for _ in 0..50 {
        // After a request and a response, the kernel starts to delay ACKs.
        near.try_write(b"question").unwrap();
        assert_eq!(&read_tcp(&far).await.unwrap()[..], b"question");
        far.try_write(b"head").unwrap();
        far.try_write(b"body").unwrap();
        let mut answer = read_tcp(&near).await.unwrap().to_vec();
        acknowledge(&near, answer.len());
        let mut fds = [PollFd::new(&near, PollFlags::IN)];
        let hint = poll(&mut fds, Some(&Timespec::default())).unwrap() > 0;
        at_once += usize::from(hint || answer.len() == 8);
        while answer.len() < 8 {
            answer.extend(read_tcp(&near).await.unwrap());
        }
    }
    // Allow for occasional delays on a busy machine.
    assert!(at_once > 25, "{at_once}");
}

proptest! {
    #[test]
    fn advancing_takes_bytes_off_the_front(
        chunks in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..20), 0..10),
        cut in 0.0f64..=1.0
    ) {
        let all = chunks.concat();
        #[
            expect(
                clippy::cast_possible_truncation, clippy::cast_sign_loss,
                reason = "a share of a short length"
            )
        ]
        let count = (all.len() as f64 * cut) as usize;
        let mut parts: Vec<Bytes> = chunks.into_iter().map(Bytes::from).collect();
        advance(&mut parts, count);
        prop_assert_eq!(parts.concat(), &all[count..]);
    }
}

fn is_readable(tcp: &TcpStream) -> bool {
    pin!(tcp.readable()).poll(&mut Context::from_waker(Waker::noop())).is_ready()
}

#[tokio::test]
async fn a_short_read_clears_readiness_and_later_data_is_noticed() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut far = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let (near, _) = listener.accept().await.unwrap();
    for text in [b"one", b"two"] {
        far.write_all(text).await.unwrap();
        near.readable().await.unwrap();
        let got = loop {
            match try_read_slab(&near, usize::MAX) {
                // An accepted connection counts as readable until the first event.
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    near.readable().await.unwrap()
                }
                got => break got.unwrap(),
            }
        };
        assert_eq!(got, &text[..]);
        assert!(!is_readable(&near));
    }
    // A read that hit its limit may have left data behind.
    far.write_all(b"three").await.unwrap();
    near.readable().await.unwrap();
    assert_eq!(try_read_slab(&near, 2).unwrap(), &b"th"[..]);
    assert!(is_readable(&near));
    assert_eq!(try_read_slab(&near, 10).unwrap(), &b"ree"[..]);
    drop(far);
    near.readable().await.unwrap();
    assert!(try_read_slab(&near, 10).unwrap().is_empty());
}
