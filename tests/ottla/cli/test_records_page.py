"""The commands of docs/start/records.md work, and so do their blocking counterparts in the SDK."""

import json
import os
import re
import signal
import subprocess
import sys
from pathlib import Path

import pytest

import ottla
from ottla import sync
from tests.support.examples import example, examples
from tests.support.timeouts import LIMIT_S

pytestmark = pytest.mark.level("ci")


@pytest.fixture
def shell(ottla_cluster, tmp_path, monkeypatch):
    monkeypatch.setenv("OTTLA_BOOTSTRAP", ottla_cluster.grpc)
    monkeypatch.setenv("PATH", f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}")
    monkeypatch.chdir(tmp_path)

    def run(script, code=0):
        done = subprocess.run(["sh", "-ec", script], capture_output=True, text=True, timeout=LIMIT_S, check=False)
        assert done.returncode == code, done.stderr
        return done.stdout + done.stderr

    return run


def records_of(bootstrap, topic):
    with sync.Consumer(bootstrap) as consumer:
        consumer.assign(consumer.partitions_of(topic))
        return sorted((record[3:7] for record in consumer.until_end()), key=lambda record: record[1] or b"")


def test_the_page(ottla_cluster, shell):
    script = "".join(examples("records/files/"))
    # Other tests use the topic `orders` of the same cluster.
    output = shell(script.replace("orders", "fruit"))
    assert "copied 3 records to 6 partitions of fruit-2" in output
    orders = records_of(ottla_cluster.grpc, "fruit")
    assert [record[1:3] for record in orders] == [(b"anna", b"apple"), (b"anna", None), (b"bert", b"pear")]
    assert records_of(ottla_cluster.grpc, "restored") == records_of(ottla_cluster.grpc, "fruit-2") == orders

    topic, typed = ottla_cluster.topic(), example("records/lines")
    typed = re.sub(r"\d{13}", "1", typed)
    Path("typed").write_text(typed, "utf-16", newline="\r\n")
    Path("bad").write_text(typed + '\n{"valeu":1}\n', "utf-8")
    assert re.search(r"line 5: .*valeu.* Nothing was sent", shell(f"ottla produce {topic} --records bad", 1))
    Path("bad").write_text(typed + '{"value":1,"timestamp_ms":1798761600000000}', "utf-8")
    assert re.search(r"line 4: .*after.max.ms. Nothing was sent", shell(f"ottla produce {topic} --records bad", 1))
    shell(f"ottla produce {topic} --records - < typed")
    values = [record[2] for record in records_of(ottla_cluster.grpc, topic)]
    assert values == [b'{"customer":"bert","price":1.10}', b"apple", b"\xff\xd8\xff"]


def test_large_values_are_stored_again_under_the_target(ottla_cluster, shell, tmp_path, monkeypatch):
    source, imported = (ottla_cluster.topic(configs={"max.message.bytes": "2000"}) for _ in range(2))
    (store := tmp_path / "store").mkdir()
    Path("client.toml").write_text(f'"claim.check.url" = "{store.as_uri()}"', "utf-8")
    config = ottla.ClientConfig.from_file("client.toml", {"bootstrap.servers": ottla_cluster.grpc})
    with sync.Producer(config) as producer:
        producer.send(source, bytes(5000), key=b"scan")
    shell(f"ottla consume {source} --from-beginning -e --json > pointers")
    assert "claim.check.url" in shell(f"ottla produce {imported} --records pointers", 1)
    monkeypatch.setenv("OTTLA_CLIENT_CONFIG", "client.toml")
    shell(f"ottla produce {imported} --records pointers; ottla topics copy {source} {source}-2")
    assert {path.parent.name for path in store.glob("*/*")} == {source, imported, f"{source}-2"}
    assert records_of(config, imported) == records_of(config, f"{source}-2") == records_of(config, source)


@pytest.mark.needs("linux")
def test_a_member_commits_at_sigterm(ottla_cluster, shell):
    topic = ottla_cluster.topic(partitions=1)
    shell(f"ottla produce {topic} -H via=a -H via=b one")
    with subprocess.Popen(["ottla", "consume", topic, "-g", topic, "--json"], stdout=subprocess.PIPE) as member:
        assert json.loads(member.stdout.readline())["headers"] == [["via", "a"], ["via", "b"]]
        member.terminate()
        assert member.wait(LIMIT_S) == 128 + signal.SIGTERM
    assert shell(f"ottla consume {topic} -g {topic} --exit") == ""


def test_a_blocking_table_can_be_watched(ottla_cluster):
    with sync.Table(ottla_cluster.topic(), ottla_cluster.grpc) as table:
        table.update(b"12A", lambda _: b"anna")
        changes = table.watch()
        assert next(changes) == (b"12A", b"anna")
        table.update(b"12A", lambda _: None)
        assert next(changes) == (b"12A", None)


def test_the_section_on_protobuf(ottla_cluster, shell):
    Path("shop.proto").write_text(example("records/proto"), "utf-8")
    output = shell("".join(examples("records/protobuf/")))
    assert '{"customer":"anna","total_cents":250}\n' in output
    assert [record[2] for record in records_of(ottla_cluster.grpc, "shop-orders")] == [b"\x0a\x04anna\x10\xfa\x01"]
