"""Settings for one listener, secrets, and the errors with which a node refuses to start."""

import subprocess
import sys
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from cryptography.hazmat.primitives import serialization

from ottla.certificates.certificate_folder import CertificateFolder
from ottla.cluster.errors import ConfigurationError
from ottla.cluster.metrics.tls_names import tls_families
from ottla.cluster.node.node_security import NodeSecurity
from ottla.cluster.settings.node_config import SettingsSources, load
from ottla.cluster.settings.security_protocols import SecurityProtocol, listener_config, refuse_insecure_listeners
from ottla.common.prometheus import text
from tests.support.certificates import new_certificates

CANARY = "canary-4711"
MAP = "listener.security.protocol.map"


def security(certs: CertificateFolder, *settings: str) -> NodeSecurity:
    usual = [f"{key}={value}" for key, value in certs.node_settings(1).items()]
    return NodeSecurity(load(None, {}, [*usual, f"{MAP}=KAFKA:SSL", *settings]))


def test_a_listener_overrides_settings_from_every_source(tmp_path: Path) -> None:
    file = tmp_path / "node.toml"
    file.write_text('"max.connections" = 9\n[listener.name.kafka_host]\n"max.connections" = 3\n', encoding="utf-8")
    environment = {"OTTLA_LISTENER_NAME_KAFKA_HOST_SSL_CLIENT_AUTH": "required"}
    config = load(file, environment, ["listener.name.kafka_host.max.connections.per.ip=2"])
    own, other = config.for_listener("KAFKA_HOST"), config.for_listener("KAFKA")
    assert (own.max_connections, own.max_connections_per_ip, own.ssl_client_auth) == (3, 2, "required")
    assert (other.max_connections, other.ssl_client_auth) == (9, "none")


def test_a_misspelled_override_in_the_environment_is_refused() -> None:
    with pytest.raises(ConfigurationError, match=r"did you mean OTTLA_LISTENER_NAME_KAFKA_SSL_CLIENT_AUTH"):
        load(None, {"OTTLA_LISTENER_NAME_KAFKA_SSL_CLIENT_AUT": "required"}, [])


def test_peers_inherit_no_tls_settings_and_sasl_listeners_no_client_auth() -> None:
    config = load(None, {}, ["ssl.truststore.location=ca.pem", "ssl.client.auth=required"])
    assert listener_config(config, "PEER", SecurityProtocol.SSL).ssl_truststore_location == ""
    assert listener_config(config, "KAFKA", SecurityProtocol.SASL_SSL).ssl_client_auth == "none"
    assert listener_config(config, "KAFKA", SecurityProtocol.SSL).ssl_client_auth == "required"


def test_an_inline_encrypted_key_on_one_line_replaces_the_inherited_file(certs: CertificateFolder) -> None:
    pem = certs.node_file(2).read_bytes()
    encryption = serialization.BestAvailableEncryption(CANARY.encode())
    key = serialization.load_pem_private_key(pem, None).private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, encryption
    )
    inline = [
        "listener.name.kafka.ssl.keystore.key=" + key.decode().replace("\n", " "),
        "listener.name.kafka.ssl.keystore.certificate.chain=" + pem.decode().replace("\n", "\\n"),
    ]
    assert security(certs, *inline, f"ssl.key.password={CANARY}").listeners["KAFKA"].tls is not None
    with pytest.raises(ConfigurationError, match=r"is encrypted: set ssl\.key\.password"):
        security(certs, *inline)
    with pytest.raises(ConfigurationError, match=r"ssl\.key\.password is wrong"):
        security(certs, *inline, "ssl.key.password=wrong")


def test_secrets_are_not_shown(certs: CertificateFolder) -> None:
    settings = [f"ssl.key.password={CANARY}", f"listener.name.kafka.ssl.keystore.key={CANARY}"]
    config = load(None, {}, settings)
    assert config.ssl_key_password.reveal() == CANARY
    assert CANARY not in f"{config} {config.for_listener('KAFKA')} {SettingsSources(None, {}, settings)}"
    for wrong in (f"ssl.key.password {CANARY}", f"ssl.keystore.location=-----BEGIN {CANARY}", *settings[1:]):
        with pytest.raises(ConfigurationError) as raised:
            security(certs, wrong)
        assert CANARY not in str(raised.value)


@pytest.mark.parametrize(
    ("settings", "said"),
    [
        (f"{MAP}=KAFKA:TLS", "is not NAME:PLAINTEXT"),
        (f"{MAP}=KAFKA_X:SSL", "KAFKA_X is not in listeners"),
        (f"{MAP}=KAFKA:SSL,KAFKA:PLAINTEXT", "listed twice"),
        (f"{MAP}=PEER:SASL_SSL", "PEER must be PLAINTEXT or SSL"),
        ("listener.name.kafak.ssl.client.auth=required", "listener.name.kafak"),
        ("listener.name.kafka.log.dir=x", "log.dir cannot be set for one listener"),
        ("listener.name.kafka.ssl.client.auth=yes", "listener.name.kafka.ssl.client.auth = 'yes' (from --set)"),
        ("ssl.keystore.type=JKS", "ssl.keystore.type"),
        ("ssl.keystore.location=", "listener KAFKA: TLS needs a key"),
        ("ssl.keystore.location=DIR/none.pem", "none.pem) cannot be read"),
        ("ssl.keystore.location=DIR/ca.pem", "must have one private key"),
        ("ssl.keystore.location=DIR/ca.key", "has no certificate"),
        ("ssl.key.location=DIR/ca.key", "are both set"),
        ("ssl.keystore.location= ssl.key.location=DIR/ca.key", "ssl.certificate.location"),
        (
            "ssl.keystore.location= ssl.key.location=DIR/ca.key ssl.certificate.location=DIR/node1.pem",
            "does not belong",
        ),
        ("ssl.client.auth=required ssl.truststore.location=", "client certificates need a CA"),
        ("ssl.principal.mapping.rules=RULE:(/a/", "RULE:(/a/"),
        ("ssl.enabled.protocols=TLSv1.1", "ssl.enabled.protocols"),
        ("ssl.cipher.suites=TLS_RSA_WITH_RC4_128_MD5", "TLS_RSA_WITH_RC4_128_MD5 is not supported"),
        ("ssl.cipher.suites=TLS_AES_128_GCM_SHA256", "name all or none"),
        (f"{MAP}=PEER:SSL listener.name.peer.ssl.enabled.protocols=TLSv1.2", "each other with TLS 1.3"),
        (f"{MAP}=PEER:SSL listener.name.peer.ssl.keystore.location=DIR/peer2.pem", "name node-1.<cluster>"),
        (f"{MAP}=PEER:SSL listener.name.peer.ssl.truststore.location=DIR/ca.pem", "peers would refuse"),
    ],
)
def test_an_invalid_setting_is_named_at_startup(certs: CertificateFolder, settings: str, said: str) -> None:
    with pytest.raises(ConfigurationError) as raised:
        security(certs, *settings.replace("DIR", str(certs.folder)).split())
    assert said in str(raised.value)


@pytest.mark.parametrize(("days", "said"), [(-400, "expired on"), (2, "not valid before")])
def test_a_certificate_outside_its_time_is_refused(tmp_path: Path, days: int, said: str) -> None:
    with pytest.raises(ConfigurationError, match=rf"node1\.pem.* {said}"):
        security(new_certificates(tmp_path, now=datetime.now(UTC) + timedelta(days)))


@pytest.mark.parametrize(
    ("listener", "settings", "said"),
    [
        ("KAFKA://0.0.0.0:1", "", "KAFKA://0.0.0.0:1 has no encryption"),
        ("HTTP://node1:1", f"{MAP}=HTTP:SASL_PLAINTEXT", "has no encryption"),
        ("GRPC://[::]:1", f"{MAP}=GRPC:SSL", "has no authentication"),
        ("KAFKA://10.0.0.1:1", f"{MAP}=KAFKA:SSL ssl.client.auth=requested", "has no authentication"),
        ("PEER://10.0.0.1:1", "", "has no encryption"),
        ("PEER://10.0.0.1:1", f"{MAP}=PEER:SSL peer.tls.migration=true", "peer.tls.migration"),
        ("PEER://10.0.0.1:1", f"{MAP}=PEER:SSL", ""),
        ("KAFKA://0.0.0.0:1", f"{MAP}=KAFKA:SASL_SSL", ""),
        ("KAFKA://0.0.0.0:1", f"{MAP}=KAFKA:SSL listener.name.kafka.ssl.client.auth=required", ""),
        ("KAFKA://0.0.0.0:1", "allow.insecure.listeners=true", ""),
        ("KAFKA://localhost:1,GRPC://[::1]:2", "", ""),
    ],
)
def test_insecure_listeners_stay_on_loopback(listener: str, settings: str, said: str) -> None:
    peer = "" if listener.startswith("PEER") else ",PEER://127.0.0.2:9"
    config = load(None, {}, [f"listeners={listener}{peer}", *settings.split()])
    if said:
        with pytest.raises(ConfigurationError, match=rf"{said}.*allow\.insecure\.listeners=true"):
            NodeSecurity(config)
    else:
        refuse_insecure_listeners(config)


def test_the_public_settings_hide_the_login_and_the_query_of_a_url() -> None:
    key = "sasl.oauthbearer.jwks.endpoint.url"
    config = load(None, {}, [f"{key}=https://ann:secret@id.example/keys?token=secret&v=2"])
    assert config.public_settings()[key] == "https://[hidden]@id.example/keys?[hidden]"


def test_the_days_until_expiry_are_a_metric(tmp_path: Path) -> None:
    now = datetime.now(UTC).replace(microsecond=0)
    counters = security(new_certificates(tmp_path, now=now)).tls_counters
    page = text(tls_families(list(counters.items()), now.timestamp()))
    assert 'ottla_tls_expiry_days{listener="KAFKA",kind="certificate"} 365.0\n' in page
    assert 'ottla_tls_expiry_days{listener="KAFKA",kind="ca"} 3650.0\n' in page
    assert 'ottla_tls_outdated{listener="KAFKA"} 0\n' in page


@pytest.mark.level("nightly")
def test_nodes_and_clients_without_tls_do_not_load_cryptography() -> None:
    program = """
import sys, ottla, ottla.cli.main.program
from ottla.cluster.node.node import Node, NodeConfig
Node(NodeConfig()), ottla.Admin(ottla.ClientConfig({"bootstrap.servers": "a:1"}))
assert "cryptography" not in sys.modules
"""
    subprocess.run([sys.executable, "-c", program], check=True)
