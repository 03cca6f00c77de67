"""The compose file of docs/start/from-kafka.md, which is Apache's example moved to Ottla."""

import random
import re
from pathlib import Path

import confluent_kafka
import pytest
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic

from ottla.local.ports import free_base_port
from tests.integration.operations.compose import ROOT, Compose, build
from tests.timeouts import LIMIT_S

pytestmark = [pytest.mark.level("nightly"), pytest.mark.needs("docker"), pytest.mark.timeout(900)]


def test_the_compose_file_of_the_page_serves_kafka_clients(tmp_path: Path) -> None:
    (text,) = re.findall(r"```yaml\n(.*?)```", (ROOT / "docs/start/from-kafka.md").read_text("utf-8"), re.DOTALL)
    base_port = free_base_port(3, random.Random())
    for node, port in enumerate(("29092", "39092", "49092"), 1):
        text = text.replace(port, str(base_port + node))
    (tmp_path / "compose.yml").write_text(text, encoding="utf-8")
    build(Compose("ottla-from-kafka"))
    compose = Compose("ottla-from-kafka", file=tmp_path / "compose.yml")
    try:
        compose("up", "-d")
        settings = {"bootstrap.servers": f"localhost:{base_port + 1}"}
        admin = AdminClient({**settings})
        while len(admin.list_topics(timeout=LIMIT_S).brokers) < 3:
            admin.poll(0.2)
        admin.create_topics([NewTopic("moved", 3, 3)])["moved"].result(LIMIT_S)
        producer = confluent_kafka.Producer({**settings})
        for partition in range(3):
            producer.produce("moved", b"%d" % partition, partition=partition)
        assert producer.flush(LIMIT_S) == 0
        consumer = confluent_kafka.Consumer({**settings, "group.id": "moved", "auto.offset.reset": "earliest"})
        consumer.subscribe(["moved"])
        values = {record.value() for record in consumer.consume(3, LIMIT_S)}
        consumer.close()
        assert values == {b"0", b"1", b"2"}
        assert b"moved" in compose("exec", "-T", "kafka-1", "ottla", "topics", "list")
        compose("exec", "-T", "kafka-1", "ottla-ready")
        logs = compose("logs")
        assert logs.count(b"share.coordinator.state.topic.min.isr") == 3
        assert b"other users can read" not in logs
    finally:
        compose("down", "-v")
