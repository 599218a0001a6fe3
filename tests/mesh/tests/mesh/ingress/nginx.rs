//! nginx as the control, configured like ingress-nginx.

use super::fixture::{Edge, HTTP, HTTPS};
use causeway_test_mesh::{Process, SOON, wait_until};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};

/// Serves `app` on the ingress's ports at `ip`, with the certificate of `a.test`. `more` has
/// further directives.
pub(super) fn start(edge: &Edge, ip: Ipv4Addr, app: SocketAddr, more: &str) -> Process {
    let [chain, key] = ["crt", "key"].map(|extension| edge.pki.file("a.test", extension));
    let temporary: String = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        .map(|kind| format!("{kind}_temp_path nginx-{kind};"))
        .concat();
    let configuration = format!(
        "daemon off; master_process off; pid nginx.pid; events {{}}
        http {{
            access_log off; {temporary}
            upstream app {{ server {app}; keepalive 320; }}
            server {{
                listen {ip}:{HTTP}; listen {ip}:{HTTPS} ssl http2;
                ssl_certificate {chain}; ssl_certificate_key {key};
                client_max_body_size 0;
                location / {{
                    proxy_pass http://app;
                    proxy_http_version 1.1;
                    proxy_buffering off;
                    proxy_redirect off;
                    proxy_set_header Connection '';
                    proxy_set_header Host $http_host;
                    proxy_set_header X-Real-IP $remote_addr;
                    proxy_set_header X-Forwarded-For $remote_addr;
                    proxy_set_header X-Forwarded-Host $http_host;
                    proxy_set_header X-Forwarded-Port $server_port;
                    proxy_set_header X-Forwarded-Proto $scheme;
                    {more}
                }}
            }}
        }}"
    );
    std::fs::write(edge.mesh.path("nginx.conf"), configuration).unwrap();
    let line = "exec nginx -e stderr -p . -c nginx.conf";
    let mut nginx = Process::shell(edge.mesh.dir(), "nginx", line);
    wait_until(SOON, "nginx listens", || {
        nginx.assert_running();
        TcpStream::connect((ip, HTTPS)).is_ok()
    });
    nginx
}
