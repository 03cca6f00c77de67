"""Gives Ottla and Apache Kafka the same security for a benchmark: TLS and SCRAM for clients, mutual TLS between nodes,
and a user whose requests the authorizer checks.
"""

import time
from pathlib import Path
from typing import Any

from confluent_kafka import KafkaException
from confluent_kafka.admin import (  # type: ignore[attr-defined]
    AclBinding,
    AclOperation,
    AclPermissionType,
    AdminClient,
    ResourcePatternType,
    ResourceType,
    ScramCredentialInfo,
    ScramMechanism,
    UserScramCredentialUpsertion,
)

from ottla.certificates.certificate_folder import CertificateFolder
from ottla.client.security.user_login import UserLogin
from ottla.local.cluster import LocalCluster
from ottla.local.security_files import random_password

USER = "bench"
ITERATIONS = 4096
LIMIT_S = 120.0


def secure_kafka_settings(folder: Path, nodes: int) -> list[str]:
    """Create certificates, and return the arguments for `real-kafka up`.

    The listener that `real-kafka` waits for becomes the one between brokers. Its certificates are of a CA of their own.
    """
    certs = CertificateFolder(folder)
    certs.create_authorities()
    for node in range(1, nodes + 1):
        certs.create_node(node)
    settings = {
        "listeners": "INTERNAL://127.0.0.1:2909@ID@,CLIENTS://127.0.0.1:2919@ID@,CONTROLLER://127.0.0.1:1909@ID@",
        "advertised.listeners": "INTERNAL://127.0.0.1:2909@ID@,CLIENTS://127.0.0.1:2919@ID@",
        "listener.security.protocol.map": "INTERNAL:SSL,CLIENTS:SASL_SSL,CONTROLLER:SSL",
        "inter.broker.listener.name": "INTERNAL",
        "ssl.keystore.type": "PEM",
        "ssl.truststore.type": "PEM",
        "ssl.keystore.location": f"{folder}/peer@ID@.pem",
        "ssl.truststore.location": certs.peer_ca,
        "ssl.client.auth": "required",
        # Peer certificates name nodes, not addresses.
        "ssl.endpoint.identification.algorithm": "",
        "listener.name.clients.ssl.keystore.location": f"{folder}/node@ID@.pem",
        "listener.name.clients.sasl.enabled.mechanisms": "SCRAM-SHA-512",
        "listener.name.clients.scram-sha-512.sasl.jaas.config": (
            "org.apache.kafka.common.security.scram.ScramLoginModule required;"
        ),
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": ";".join(f"User:CN=peer{node}" for node in range(1, nodes + 1)),
    }
    return [f"{key}={value}" for key, value in settings.items()]


def secure_kafka_login(folder: Path, nodes: int) -> UserLogin:
    """Create the benchmark's user in Apache Kafka. A broker's certificate stands in for an admin."""
    certs = CertificateFolder(folder)
    admin = {
        "bootstrap.servers": "127.0.0.1:29091",
        "security.protocol": "SSL",
        "ssl.ca.location": str(certs.peer_ca),
        "ssl.certificate.location": str(certs.peer_file(1)),
        "ssl.key.location": str(certs.peer_file(1)),
        "ssl.endpoint.identification.algorithm": "none",
    }
    addresses = ",".join(f"127.0.0.1:{29190 + node}" for node in range(1, nodes + 1))
    return _created(admin, UserLogin(USER, random_password(), certs.ca, "", addresses))


def secure_ottla_login(cluster: LocalCluster) -> UserLogin:
    """Create the benchmark's user in a secure local cluster."""
    admin = cluster.security.admin_login(cluster.bootstrap, ",".join(node.kafka for node in cluster.nodes))
    return _created(admin.librdkafka_settings(), admin._replace(user=USER, password=random_password()))


def _created(admin_settings: dict[str, Any], login: UserLogin) -> UserLogin:
    """Create a user that may do everything with topics and groups, and wait until each node accepts it."""
    admin = AdminClient(admin_settings)
    scram = ScramCredentialInfo(ScramMechanism.SCRAM_SHA_512, ITERATIONS)
    user = UserScramCredentialUpsertion(login.user, scram, login.password.reveal().encode())
    everything = (f"User:{login.user}", "*", AclOperation.ALL, AclPermissionType.ALLOW)
    acls = [
        AclBinding(kind, "*", ResourcePatternType.LITERAL, *everything)
        for kind in (ResourceType.TOPIC, ResourceType.GROUP)
    ]
    # A node that knows the user then also knows the ACLs.
    for done in admin.create_acls(acls, request_timeout=LIMIT_S).values():
        done.result()
    admin.alter_user_scram_credentials([user], request_timeout=LIMIT_S)[login.user].result()
    for address in login.kafka.split(","):
        _until_accepted({**login._replace(kafka=address).librdkafka_settings(), "log_level": 0})
    return login


def _until_accepted(settings: dict[str, Any]) -> None:
    deadline_s = time.perf_counter() + LIMIT_S
    while True:
        try:
            AdminClient(settings).list_topics(timeout=2)
        except KafkaException:
            if time.perf_counter() > deadline_s:
                raise
        else:
            return
