//! A server that sends 20 server-sent events per second (HTML standard, section 9.2).

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

/// Interval between events.
const EVERY: Duration = Duration::from_millis(50);

/// Serves forever, with one thread per connection.
pub(crate) fn serve(addr: &str) -> io::Result<()> {
    for tcp in TcpListener::bind(addr)?.incoming() {
        let tcp = tcp?;
        // An error means that the client disconnected, which ends only this stream.
        std::thread::spawn(move || drop(tell(tcp)));
    }
    Ok(())
}

fn tell(mut tcp: TcpStream) -> io::Result<()> {
    let mut head = BufReader::new(tcp.try_clone()?).lines();
    while !head.next().ok_or(io::ErrorKind::UnexpectedEof)??.is_empty() {}
    tcp.set_nodelay(true)?;
    tcp.write_all(
        b"HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\ntransfer-encoding: chunked\r\n\r\n",
    )?;
    for number in 1_u64.. {
        let event = format!("id: {number}\ndata: tick\n\n");
        write!(tcp, "{:x}\r\n{event}\r\n", event.len())?;
        std::thread::sleep(EVERY);
    }
    Ok(())
}
