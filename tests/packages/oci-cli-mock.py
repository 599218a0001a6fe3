"""Serves OCI's root certificate API on loopback, and checks the documented command against it.

`oci-cli` runs this in a directory with the file `command`. The argument is the API's host name,
which must resolve to loopback.
"""

import base64
import json
import os
import re
import socket
import ssl
import subprocess
import sys
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

HOST = sys.argv[1]
PATH = "/v1/instancePrincipalRootCACertificates"
TENANCY = "ocid1.tenancy.oc1..test"
USER = "ocid1.user.oc1..test"
FINGERPRINT = ":".join(["00"] * 16)


def openssl(arguments, data=None):
    command = ["openssl", *arguments.split()]
    return subprocess.run(command, input=data, capture_output=True, check=True).stdout


def create_certificate(name):
    """Writes NAME.pem and NAME.key, and returns the certificate in DER."""
    openssl(
        f"req -x509 -newkey rsa:2048 -nodes -keyout {name}.key -out {name}.pem"
        f" -subj /CN={name} -addext subjectAltName=DNS:{HOST}"
    )
    return ssl.PEM_cert_to_DER_cert(Path(f"{name}.pem").read_text())


def configure_cli():
    openssl("genrsa -out user.key 2048")
    config = Path(".oci/config")
    config.parent.mkdir()
    config.write_text(
        f"[DEFAULT]\nuser={USER}\ntenancy={TENANCY}\nfingerprint={FINGERPRINT}\n"
        f"region=us-ashburn-1\nkey_file={Path('user.key').resolve()}\n"
    )
    os.environ["OCI_CLI_CERT_BUNDLE"] = str(Path("api.pem").resolve())
    os.environ["SUPPRESS_LABEL_WARNING"] = "True"


def start_api(roots):
    """Returns the list to which the server appends the requests that it receives."""
    requests = []
    body = json.dumps({"certificates": [base64.b64encode(root).decode() for root in roots]})

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            requests.append((self.path, self.headers))
            self.send_response(200)
            self.send_header("content-type", "application/json")
            self.send_header("content-length", str(len(body)))
            self.end_headers()
            self.wfile.write(body.encode())

        def log_request(self, code="-", size="-"):
            pass

    create_certificate("api")
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain("api.pem", "api.key")
    server = HTTPServer(("127.0.0.1", 443), Handler)
    server.socket = tls.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return requests


def check_request(path, headers):
    assert (headers["host"], path) == (HOST, PATH), (path, str(headers))
    signature = dict(re.findall(r'(\w+)="([^"]*)"', headers["authorization"]))
    assert signature["keyId"] == f"{TENANCY}/{USER}/{FINGERPRINT}", signature
    signed = "\n".join(
        f"{name}: get {path}" if name == "(request-target)" else f"{name}: {headers[name]}"
        for name in signature["headers"].split()
    )
    Path("signature").write_bytes(base64.b64decode(signature["signature"]))
    openssl("dgst -sha256 -prverify user.key -signature signature", signed.encode())


def main():
    assert socket.gethostbyname(HOST) == "127.0.0.1", f"{HOST} does not resolve to the mock"
    os.umask(0o077)
    configure_cli()
    roots = [create_certificate("old-root"), create_certificate("new-root")]
    requests = start_api(roots)

    subprocess.run(["bash", "-euo", "pipefail", "command"], check=True, timeout=120)

    assert len(requests) == 1, requests
    check_request(*requests[0])
    print("    oci sends one signed request for the root certificates")
    saved = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    saved.load_verify_locations("oci-roots.pem")
    assert sorted(saved.get_ca_certs(binary_form=True)) == sorted(roots)
    print("    oci-roots.pem contains them in PEM")


main()
