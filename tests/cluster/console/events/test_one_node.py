"""A real node inside the test's process: the lab's guards, the metadata log's texts, and the log of slow requests."""

import json
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from aiokafka import AIOKafkaProducer

from ottla.chaos.targets.impairments import Impairment
from ottla.client.producer import Producer
from ottla.cluster.console.lab.own_faults import LabCommand, LabFault
from ottla.cluster.services import slow_requests
from ottla.kraft.metadata.errors import PolicyViolationError
from ottla.v1 import admin_pb2 as pb
from tests.support.console_node import one_node
from tests.support.timeouts import LIMIT_S

SYNC_S = 0.2
ISOLATE = {"node_id": 1, "fault": "isolate"}
ACTIONS = [
    ("POST", "/lab/faults", ISOLATE),
    ("DELETE", "/lab/faults/1", {}),
    ("POST", "/lab/plans", {"fault": ISOLATE}),
    ("DELETE", "/lab/plans/1/ticket", {}),
    ("POST", "/lab/load", {"duration_s": 1}),
]


async def test_without_lab_enable_the_page_is_absent_and_users_and_peers_are_refused(tmp_path: Path) -> None:
    async with one_node(tmp_path) as one:
        assert (await one.site.call("/lab")).status == 404
        for method, path, body in [("GET", "/lab", None), *ACTIONS]:
            _, refusal = await one.ask_api(method, path, body)
            assert "lab.enable=true" in refusal["error"], path
        assert one.node.broker is not None
        with pytest.raises(PolicyViolationError, match=r"lab\.enable"):
            await one.node.broker.rpc.endpoints["Lab"].call(1, LabCommand(LabFault(1, "isolate")), LIMIT_S)


async def test_the_lab_spares_a_host_program_audits_actions_and_needs_the_right_to_alter(tmp_path: Path) -> None:
    settings = "lab.enable=true", "authorizer.class.name=standard", "allow.everyone.if.no.acl.found=true"
    async with one_node(tmp_path, *settings, "audit.log.destination=file") as one:
        for fault in "kill", "pause":
            _, refusal = await one.ask_api("POST", "/lab/faults", {"node_id": 1, "fault": fault})
            assert "runs inside another program" in refusal["error"]
        assert '"event":"lab_action"' in (tmp_path / "audit" / "audit.log").read_text()

        _, kept = await one.ask_api("POST", "/lab/plans", {"fault": ISOLATE})
        taken = [await one.ask_api("DELETE", f"/lab/plans/1/{each}", {}) for each in ("x", *2 * [kept["ticket"]])]
        assert [status for status, _ in taken] == [404, 200, 404]

        await one.admin.create_topic("salaries", configs={"retention.ms": "123456"})
        await one.admin.create_topic("orders", configs={"retention.ms": "654321"})
        await one.admin.set_password("anna", "a long password")
        assert "salaries: retention.ms=123456" in str(await one.ask_api("GET", "/quorum/log"))
        await one.admin.create_acls(
            [
                acl(pb.ACL_RESOURCE_TYPE_TOPIC, "sal", "User:anna", pb.ACL_PATTERN_TYPE_PREFIXED),
                acl(pb.ACL_RESOURCE_TYPE_TOPIC, "orders", "User:*", pb.ACL_PATTERN_TYPE_LITERAL),
                acl(pb.ACL_RESOURCE_TYPE_CLUSTER, "kafka-cluster", "User:*", pb.ACL_PATTERN_TYPE_LITERAL),
            ]
        )
        assert {(await one.ask_api(*each))[0] for each in ACTIONS} == {403}
        _, log = await one.ask_api("GET", "/quorum/log")
        texts = {(each["kind"], each["text"]) for entry in log["entries"] for each in entry["records"]}
        assert {("Topic", "orders"), ("DecoyKey", ""), ("UserScramCredential", "user anna, SCRAM-SHA-256")} <= texts
        assert not [each for each in ("salaries", "123456", "654321") if each in str(log)]


def acl(kind: Any, name: str, principal: str, pattern: Any) -> pb.Acl:
    return pb.Acl(
        resource_type=kind,
        resource_name=name,
        pattern_type=pattern,
        principal=principal,
        host="*",
        operation=pb.ACL_OPERATION_DESCRIBE,
        permission=pb.ACL_PERMISSION_ALLOW,
    )


async def test_every_listener_logs_a_slow_disk_as_the_stage_fsync(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    lines: list[dict[str, Any]] = []
    monkeypatch.setattr(slow_requests, "log", SimpleNamespace(info=lambda _, **facts: lines.append(facts)))
    monkeypatch.setattr(slow_requests, "PAUSE_NS", 0)
    async with one_node(tmp_path, "slow.request.threshold.ms=100") as one:
        await one.admin.create_topic("orders", partitions=1)
        kafka = AIOKafkaProducer(bootstrap_servers=one.addresses["KAFKA"], acks="all")
        async with kafka, Producer(one.addresses["GRPC"]) as grpc:
            one.platform.impairments.set_fault(1, [Impairment("slow-sync", 1, amount=SYNC_S)])
            await grpc.send_and_wait("orders", b"a")
            await kafka.send_and_wait("orders", b"b")
            body = json.dumps({"topic": "orders", "records": [{"value": "Yw=="}]}).encode()
            await one.site.call(
                "/ottla.v1.MessagingService/Publish", {"Content-Type": "application/json"}, "POST", body
            )
            one.platform.impairments.set_fault(1, [])
    assert {each["request"] for each in lines} == {"StreamProduce", "Produce", "Publish"}
    for request in "StreamProduce", "Produce", "Publish":
        slowest = max((each for each in lines if each["request"] == request), key=lambda each: each["fsync_ms"])
        assert slowest["fsync_ms"] >= 900 * SYNC_S
        assert sum(slowest[each] for each in slow_requests.STAGES) == pytest.approx(slowest["total_ms"], abs=0.5)
