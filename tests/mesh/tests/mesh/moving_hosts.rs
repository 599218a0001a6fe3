//! An exit whose server's name moves to another address.

use causeway_test_mesh::{Mesh, SOON, Service, get, loopback, skip, wait_until};
use std::io::{BufRead, BufReader, Write};

#[test]
fn pooled_connections_follow_the_name_while_the_old_server_still_responds() {
    let mesh = match Mesh::with_names("moving-host") {
        Ok(mesh) => mesh,
        Err(why) => return skip("moving_hosts", &why),
    };
    let [old, new] = ["old", "new"].map(|name| {
        let ip = loopback();
        let server = Service::tcp_at((ip, 8080).into(), move |mut tcp| {
            let lines = BufReader::new(tcp.try_clone()?).lines().map_while(Result::ok);
            for (earlier, _) in lines.filter(String::is_empty).enumerate() {
                let body = format!("{name}, after {earlier} requests");
                write!(tcp, "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len())?;
            }
            Ok(())
        });
        (ip, server)
    });
    mesh.set_name("partner.test", old.0);
    let iad = mesh.cluster("iad").start();
    let service = "partner.shop:80/http";
    let token = mesh.ok(&["token", "create", "--service", service, "--context", "iad"]);
    let exit = mesh.sidecar(&iad, "exit").token(&token);
    let _exit = exit.flag("--serve", &format!("{service}=partner.test:8080")).start();
    let client = mesh.sidecar(&iad, "client").listen("partner.shop:80").start();
    let call = || get(client.addr("partner.shop:80"), "/").unwrap().text();
    assert_eq!([call(), call()], ["old, after 0 requests", "old, after 1 requests"]);
    mesh.set_name("partner.test", new.0);
    wait_until(SOON, "requests reach the new address", || call().starts_with("new"));
}
