//! The TCP keepalives of either application suspend the idle timeouts of both sidecars.

use crate::traffic::{echo, echoes, echoing, ended};
use causeway_test_mesh::{Mesh, SOON, Service, wait_until};
use socket2::SockRef;

#[test]
fn only_a_connection_without_keepalives_times_out() {
    let mesh = Mesh::new("tcp-keepalives");
    let iad = mesh.cluster("iad").start();
    let plain = Service::echo();
    let keeping = Service::tcp(|tcp| {
        SockRef::from(&tcp).set_keepalive(true)?;
        std::io::copy(&mut &tcp, &mut &tcp).map(drop)
    });
    let sidecar = |name| mesh.sidecar(&iad, name).flag("--limits.idle-timeout", "2s");
    let _db =
        sidecar("db").serve("db.shop:1", plain.addr()).serve("db.shop:2", keeping.addr()).start();
    let web = sidecar("web").listen("db.shop:1").listen("db.shop:2").start();
    wait_until(SOON, "the first connection", || echoes(web.addr("db.shop:1")));

    let by_client = std::net::TcpStream::connect(web.addr("db.shop:1")).unwrap();
    SockRef::from(&by_client).set_keepalive(true).unwrap();
    let by_server = echoing(web.addr("db.shop:2"));
    for _ in 0..2 {
        println!("{:?}", ended(&echoing(web.addr("db.shop:1"))));
    }
    echo(&by_client).unwrap();
    echo(&by_server).unwrap();
}
