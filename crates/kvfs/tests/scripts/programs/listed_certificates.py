"""A CA file can have a service's own certificate, and a refusal names what is wrong with a certificate."""

import socketserver
import ssl
import subprocess
import threading
from contextlib import suppress

from command_checks import check, run, run_checks


def create(name, options=""):
    """Creates a certificate as people do. Unless the options say otherwise, it is marked as a CA."""
    new = f"req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN={name} -keyout {name}.key"
    line = f"openssl {new} -out {name}.pem -addext subjectAltName=IP:127.0.0.1 {options}"
    subprocess.run(line.split(), check=True, capture_output=True)


def serve(name, chain):
    """Returns the address of a server that only completes TLS handshakes."""
    subprocess.run(f"cat {chain} > chain.pem", shell=True, check=True)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain("chain.pem", f"{name}.key")

    class Handler(socketserver.BaseRequestHandler):
        def handle(self):
            with suppress(OSError), tls.wrap_socket(self.request, server_side=True) as connection:
                connection.recv(1)

    server = socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler)
    server.daemon_threads = True
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return f"127.0.0.1:{server.server_address[1]}"


@check
def own_certificate(b):
    create("ca")
    for name in "host", "sibling":
        create(name, "-CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE")
    for chain in "host.pem", "host.pem ca.pem":
        add = f"target add {b} https://{serve('host', chain)}/events --ca"
        assert "warning" not in run(f"{add} host.pem")
        run(f"{add} sibling.pem", "no trusted CA")


@check
def marked_as_ca(b):
    create("ca")
    create("host", "-CA ca.pem -CAkey ca.key")
    address = serve("host", "host.pem")
    for url in f"https://{address}/events", f"kafka+tls://{address}/events":
        run(f"target add {b} {url} --ca ca.pem", "marked as a CA", "CA:FALSE")
    assert "warning" not in run(f"target add {b} https://{address}/events --ca host.pem")


run_checks()
