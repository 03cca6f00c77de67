"""Every client of Ottla accepts a CA without a key usage, and still checks the chain and the name."""

import ssl
import threading
from datetime import UTC, datetime, timedelta
from http.server import BaseHTTPRequestHandler, HTTPServer
from ipaddress import ip_address

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec

from ottla.certificates.key_material import pem_of_certificates, pem_of_key
from ottla.cluster.security.authentication.token_verifier import _download
from ottla.common.client_tls import client_context
from ottla.common.http_connection import http_connection
from ottla.payloads.rest import Rest


def certificate(name, key, issuer, issuer_key, extension):
    now = datetime.now(UTC)
    subject, signer = (x509.Name.from_rfc4514_string(f"CN={each}") for each in (name, issuer))
    builder = x509.CertificateBuilder(signer, subject, key.public_key(), 1, now - timedelta(1), now + timedelta(1))
    return pem_of_certificates([builder.add_extension(extension, critical=False).sign(issuer_key, hashes.SHA256())])


def new_ca():
    key = ec.generate_private_key(ec.SECP256R1())
    return key, certificate("ca", key, "ca", key, x509.BasicConstraints(ca=True, path_length=None))


class Answer(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.send_header("Content-Length", "2")
        self.end_headers()
        self.wfile.write(b"[]")


@pytest.fixture
def port(tmp_path, monkeypatch):
    """A server for 127.0.0.1, whose CA is the system's only one."""
    (ca_key, ca), key = new_ca(), ec.generate_private_key(ec.SECP256R1())
    names = x509.SubjectAlternativeName([x509.IPAddress(ip_address("127.0.0.1"))])
    (tmp_path / "ca.pem").write_bytes(ca)
    (tmp_path / "own.pem").write_bytes(pem_of_key(key) + certificate("id", key, "ca", ca_key, names))
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "ca.pem"))
    monkeypatch.setenv("no_proxy", "*")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "own.pem")
    with HTTPServer(("127.0.0.1", 0), Answer) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        yield server.server_port
        server.shutdown()
        thread.join()


async def test_an_identity_provider_and_a_schema_registry_may_have_an_ordinary_ca(port):
    assert _download(f"127.0.0.1:{port}", "/") == b"[]"
    assert await Rest(f"https://127.0.0.1:{port}", None, None, 30).get("/subjects", list[str]) == []


def test_another_name_and_another_ca_are_refused(port):
    for host, context in (("localhost", client_context()), ("127.0.0.1", client_context(new_ca()[1]))):
        with pytest.raises(ssl.SSLCertVerificationError):
            http_connection(f"{host}:{port}", 30, context, use_proxy=False).connect()
