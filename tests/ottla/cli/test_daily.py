"""Everyday tasks of rpk, kcat and Kafka's tools."""

import asyncio
from pathlib import Path
from typing import Any, cast

import grpc
import pytest
from typer.testing import CliRunner

from ottla import Consumer
from ottla.cli import completion
from ottla.cli.main.program import app
from ottla.client.maintenance import trimming
from ottla.client.offsets import OffsetAndTime, OffsetSpec
from ottla.local.cluster import LocalCluster
from ottla.v1 import messaging_pb2 as pb
from ottla.v1 import messaging_pb2_grpc
from tests.ottla.cli.conftest import Ottla
from tests.support.timeouts import LIMIT_S

pytestmark = pytest.mark.level("ci")


@pytest.fixture(scope="module")
def cluster(shared_cluster: LocalCluster) -> LocalCluster:
    return shared_cluster


Place = tuple[str, int]


def test_several_topics_are_deleted_at_once(ottla: Ottla) -> None:
    for name in ("one", "two"):
        ottla(f"topics create {name}")
    done = ottla("topics delete one two three --if-exists --json").facts
    assert [each["deleted"] for each in done] == [True, True, False]


def test_a_missing_topic_does_not_prevent_other_deletions(ottla: Ottla) -> None:
    for name in ("first", "last"):
        ottla(f"topics create {name}")
    done = ottla("topics delete first middle last")
    assert (done.code, done.out) == (1, "deleted first\ndeleted last\n")
    assert "'middle'" in done.err


@pytest.mark.parametrize(
    ("line", "name"),
    [
        ("consume comp", "completed"),
        ("topics describe comp", "completed"),
        ("topics reassign comp", "completed"),
        ("topics delete other comp", "completed"),
        ("groups describe comp", "completers"),
        ("groups delete-offsets comp", "completers"),
        ("dead-letters list comp", "completers"),
    ],
)
@pytest.mark.level("nightly")
def test_completion_uses_the_cluster_on_the_command_line(
    ottla: Ottla, cluster: LocalCluster, monkeypatch: pytest.MonkeyPatch, line: str, name: str
) -> None:
    monkeypatch.setattr(completion, "COMPLETION_S", LIMIT_S)
    if ottla("topics create completed --if-not-exists --json").facts["created"]:
        ottla("produce completed", stdin="a\n")
        ottla("consume completed --group completers -n 1")
    verb, *rest = line.split()
    words = ["ottla", verb, *rest[:-1], "--bootstrap", cluster.bootstrap, rest[-1]]
    told = {
        "_OTTLA_COMPLETE": "complete_bash",
        "COMP_WORDS": " ".join(words),
        "COMP_CWORD": str(len(words) - 1),
        "OTTLA_BOOTSTRAP": "127.0.0.1:1",
    }
    done = CliRunner().invoke(app, [], env=told, prog_name="ottla")
    assert done.stdout.split() == [name]


def test_old_records_are_deleted_and_the_topic_stays(ottla: Ottla) -> None:
    ottla("topics create trimmed --partitions 1")
    ottla("produce trimmed", stdin="a\nb\nc\n")
    assert ottla("topics trim trimmed --offset 1 --json").facts[0]["log_start_offset"] == 1
    assert ottla("consume trimmed --from-beginning -e").out == "b\nc\n"
    ottla("topics trim trimmed --timestamp 2001-01-01")
    assert ottla("consume trimmed --from-beginning -e").out == "b\nc\n"
    last_ms = int(ottla("consume trimmed -o 2 -e --format %T").out)
    assert ottla(f"topics trim trimmed -t {last_ms + 1} --json").facts[0]["log_start_offset"] == 3
    ottla("produce trimmed", stdin="d\n")
    ottla("topics trim trimmed --offset latest")
    assert ottla("consume trimmed --from-beginning -e").out == ""
    assert ottla("topics trim trimmed").code == 2


def test_a_trim_counts_only_the_retries_that_it_leaves(ottla: Ottla, cluster: LocalCluster) -> None:
    ottla("topics create retried --partitions 1")
    ottla("produce retried", stdin="long\nshort\ndone\n")
    with grpc.insecure_channel(cluster.bootstrap.split(",")[0]) as channel:
        stub, ids = messaging_pb2_grpc.MessagingServiceStub(channel), []
        while len(ids) < 3:
            request = pb.PullRequest(group="retrying", topics=["retried"], max_records=3, ack_deadline_ms=600_000)
            ids += (job.ack_id for job in stub.Pull(request, timeout=LIMIT_S).records)
        nacks = [pb.Nack(ack_id=ids[0], delay_ms=3_600_000), pb.Nack(ack_id=ids[1], delay_ms=4900)]
        # The acknowledgement is answered when the nacks are written, too.
        stub.Acknowledge(pb.AcknowledgeRequest(group="retrying", nack=nacks, ack=ids[2:]), timeout=LIMIT_S)
    assert "keeps 1 job in its retry log" in ottla("topics trim retried --offset latest").err


def test_a_trim_of_finished_records_says_what_it_frees_and_keeps(ottla: Ottla) -> None:
    ottla("topics create finished --partitions 1")
    ottla("produce finished", stdin="a\nb\nc\n")
    assert ottla("topics trim finished --finished").out.endswith("offset 0: no group reads the topic\n")
    ottla("groups reset-offsets finishing --topic finished --to-offset 2 --execute")
    trimmed = ottla("topics trim finished --finished")
    assert trimmed.out == "finished-0 now begins at offset 2: group 'finishing' has not finished the next one\n"
    assert "Readers without a group" in trimmed.err
    assert "this frees 0 B" in trimmed.err
    assert "frees 0 B" in ottla("topics alter finished --config retention.bytes=1e6").err
    assert "Readers without a group" in ottla("topics configs finished --set retention.finished.ms=1000").err
    assert ottla("topics trim finished --finished --offset 1").code == 2
    assert ottla("topics trim finished --finished -p 7").code == 1


def test_records_that_arrive_during_a_deletion_are_kept() -> None:
    """All seven records are old enough to delete. A new one arrives just after the query by time has found none."""

    class Admin:
        end_offset = 7

        async def offsets(self, queries: dict[Place, Any]) -> dict[Place, OffsetAndTime]:
            answer = {OffsetSpec.LATEST: self.end_offset, 1000: -1}
            self.end_offset += 1000 in queries.values()
            return {where: OffsetAndTime(answer[what], -1) for where, what in queries.items()}

    assert asyncio.run(trimming._first_offsets_to_keep(cast("Any", Admin()), "t", [0, 1], 1000)) == {0: 7, 1: 7}


def test_records_are_picked_by_key_and_by_what_is_in_them(ottla: Ottla) -> None:
    ottla("topics create picked --partitions 2")
    ottla("produce picked -k : --tombstones", stdin="a:red apple\nb:green apple\na:red car\na:\n")
    of_a = ottla("consume picked --from-beginning -e --key a --json").out.splitlines()
    assert [line.count('"value":null') for line in of_a] == [0, 0, 1]
    apples = ottla("consume picked --from-beginning -e --grep gr.*apple -n 1").out
    assert apples == "green apple\n"
    assert ottla("consume picked --grep (").code == 2


def test_a_group_goes_on_where_it_was(ottla: Ottla) -> None:
    ottla("topics create shared --partitions 1")
    ottla("produce shared", stdin="a\nb\nc\n")
    assert ottla("consume shared --group readers -n 2").out == "a\nb\n"
    assert ottla("consume shared --group readers --from-beginning -n 1").out == "c\n"
    assert ottla("consume shared --group newcomers --from-beginning -n 1").out == "a\n"
    assert ottla("consume shared --group newcomers -n 1").out == "b\n"
    assert ottla("consume shared --group readers --offset 0").code == 2


def test_a_member_that_hangs_is_taken_out(ottla: Ottla, cluster: LocalCluster) -> None:
    ottla("topics create hung --partitions 1")

    async def run() -> None:
        async with Consumer(cluster.bootstrap, group_id="hangs") as consumer:
            await consumer.subscribe(["hung"])
            async with asyncio.timeout(LIMIT_S):
                while not consumer.assignment:
                    await consumer.poll(0.1)
            line = f"groups remove-member hangs {consumer.member_id}"
            done = await asyncio.to_thread(ottla, line)
            assert done.code == 0, done.err
            again = await asyncio.to_thread(ottla, line)
            assert again.code == 1
            assert "UNKNOWN_MEMBER_ID" in again.err

    asyncio.run(run())


def test_records_come_from_a_file(ottla: Ottla, tmp_path: Path) -> None:
    ottla("topics create from-file")
    lines = [f"line {number} {'x' * 50_000}" for number in range(10)]
    (tmp_path / "lines.txt").write_text("\n".join(lines))
    assert "sent 10 records" in ottla(f"produce from-file --file {tmp_path / 'lines.txt'}").err
    assert ottla("consume from-file --from-beginning -e").out.splitlines() == lines
    assert "No such file" in ottla(f"produce from-file --file {tmp_path / 'none'}").err


def test_values_can_be_arguments(ottla: Ottla) -> None:
    """PowerShell would add a carriage return to each line of a pipe."""
    ottla("topics create arguments --partitions 1")
    ottla("produce arguments a:apple b:banana -k :", stdin="ignored:value\n")
    assert ottla("consume arguments --from-beginning --exit").out == "apple\nbanana\n"
