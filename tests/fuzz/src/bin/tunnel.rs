//! Arbitrary bytes in a TCP tunnel: the datagrams that arrive are within the limits, and cross a
//! second tunnel unchanged however its stream is split.
#![no_main]

use causeway_fuzz::block_on;
use causeway_transport::tunnel::{Tunnel, TunnelBatch, TunnelMetrics};
use libfuzzer_sys::fuzz_target;
use tokio::io::{duplex, join, sink};
use tokio::sync::mpsc;

fuzz_target!(|input: &[u8]| block_on(check(input)));

async fn check(input: &[u8]) {
    let metrics = TunnelMetrics::default();
    let [first, sender, receiver] = [(); 3].map(|()| Tunnel::new(&metrics));
    let (inbox, mut arrived) = mpsc::channel::<TunnelBatch>(input.len() + 1);
    first.run(join(input, sink()), &inbox, || ()).await;
    let mut sent = Vec::new();
    while let Ok(TunnelBatch { stride, data, .. }) = arrived.try_recv() {
        assert!((1..=64).contains(&data.chunks(stride).len()));
        assert!(sender.send(&data, stride));
        sent.push((stride, data));
    }
    let (near, far) = duplex(1 + input.len() % 97);
    let compare = async {
        while !sent.is_empty() {
            let batch = arrived.recv().await.unwrap();
            let batch = (batch.stride, batch.data);
            // probes overtake other datagrams
            sent.remove(sent.iter().position(|one| *one == batch).expect("it was sent"));
        }
    };
    tokio::select! {
        error = sender.run(near, &inbox, || ()) => panic!("{error}"),
        error = receiver.run(far, &inbox, || ()) => panic!("{error}"),
        () = compare => {}
    }
}
