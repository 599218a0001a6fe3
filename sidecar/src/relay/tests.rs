//! Reads and writes on the TCP side of a relay.

use super::*;
use proptest::prelude::*;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tokio::net::TcpListener;

#[tokio::test]
async fn a_message_written_in_parts_is_not_delayed() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let far = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let (near, _) = listener.accept().await.unwrap();
    let mut at_once = 0;
    for _ in 0..50 {
        // after an exchange systems wait for something that an acknowledgement can go with
        near.try_write(b"question").unwrap();
        assert_eq!(&read_tcp(&far).await.unwrap()[..], b"question");
        far.try_write(b"head").unwrap();
        far.try_write(b"body").unwrap();
        let mut answer = read_tcp(&near).await.unwrap().to_vec();
        let mut fds = [PollFd::new(&near, PollFlags::IN)];
        let hint = poll(&mut fds, Some(&Timespec::default())).unwrap() > 0;
        at_once += usize::from(hint || answer.len() == 8);
        while answer.len() < 8 {
            answer.extend(read_tcp(&near).await.unwrap());
        }
    }
    // a busy system may take a moment now and then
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
