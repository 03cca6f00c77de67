"""Runs a node of Apache Kafka with TLS, logins and ACLs."""

import socket
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from tests.support.security_page import until
from tests.support.timeouts import LIMIT_S

USER, PASSWORD = "admin", "secret"
PROPERTIES = """
process.roles=broker,controller
node.id=1
controller.quorum.voters=1@127.0.0.1:{controller_port}
controller.listener.names=CONTROLLER
listeners=SASL_SSL://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller_port}
listener.security.protocol.map=SASL_SSL:SASL_SSL,CONTROLLER:PLAINTEXT
inter.broker.listener.name=SASL_SSL
log.dirs={folder}/data
ssl.keystore.type=PEM
ssl.keystore.location={keystore}
ssl.truststore.type=PEM
ssl.truststore.location={ca}
sasl.enabled.mechanisms=PLAIN
sasl.mechanism.inter.broker.protocol=PLAIN
listener.name.sasl_ssl.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required \
    username="{user}" password="{password}" user_{user}="{password}";
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:{user};User:ANONYMOUS
broker.session.timeout.ms=60000
offsets.topic.replication.factor=1
offsets.topic.num.partitions=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
transaction.state.log.num.partitions=1
group.initial.rebalance.delay.ms=0
log.cleaner.backoff.ms=500
log.cleaner.dedupe.buffer.size=8388608
log.retention.ms=-1
"""


@contextmanager
def apache_kafka(java: Sequence[str], folder: Path, port: int, keystore: Path, ca: Path) -> Iterator[None]:
    """Run a node at `port`, with its controller at the next one. Its output is in `folder`."""
    folder.mkdir()
    file = folder / "server.properties"
    values = {"port": port, "controller_port": port + 1, "user": USER, "password": PASSWORD}
    file.write_text(PROPERTIES.format(folder=folder, keystore=keystore, ca=ca, **values), "utf-8")
    storage = ["kafka.tools.StorageTool", "format", "--cluster-id", "T3R0bGFNb3ZlVGVzdDAwMQ", "--config", str(file)]
    subprocess.run([*java, *storage], check=True, timeout=LIMIT_S)
    log = folder / "log"
    with log.open("w") as output, subprocess.Popen([*java, "kafka.Kafka", file], stdout=output, stderr=output) as node:

        def is_listening() -> bool:
            assert node.poll() is None, log.read_text("utf-8")[-3000:]
            with socket.socket() as probe:
                return probe.connect_ex(("127.0.0.1", port)) == 0

        try:
            until(is_listening)
            yield
        finally:
            node.kill()
