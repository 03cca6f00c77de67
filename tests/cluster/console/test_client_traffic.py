"""`/clients` shows who causes the traffic and the errors, on all listeners."""

import json
import random
from types import SimpleNamespace

import grpc.aio
import pytest
from aiokafka import AIOKafkaProducer
from aiokafka.admin import AIOKafkaAdminClient, NewTopic
from aiokafka.errors import MessageSizeTooLargeError

from ottla.cluster.client_traffic import NAME_MAX, ROWS_MAX, ClientTraffic
from ottla.cluster.console.history.messages import ClientError, ClientLoad, NodeClients, TrafficAmounts
from ottla.cluster.console.views.client_loads import LISTED_MAX, busiest_clients
from ottla.cluster.console.views.client_views import _visible
from ottla.errors import ErrorCode
from ottla.v1 import log_pb2, log_pb2_grpc, messaging_pb2, messaging_pb2_grpc
from tests.cluster.console.test_client_errors import LEASE, leads
from tests.integration.groups_lab import until
from tests.support.console_node import one_node


def client(name):
    return "User:a", "127.0.0.1", name, "KAFKA"


def test_a_flood_of_names_keeps_the_busiest_client_and_all_counts():
    table, rng, busy = ClientTraffic(), random.Random(1), client("busy")
    for step in range(10 * ROWS_MAX):
        table.advance_time(step / 100)
        table[busy].requests += 1
        table[client(f"{rng.random()}" * 50)].requests += 1
        assert len(table) <= ROWS_MAX
    assert table[busy].requests == 10 * ROWS_MAX
    assert sum(counts.requests for counts in (table.rest, *table.values())) == 20 * ROWS_MAX
    assert max(len(name) for _, _, name, _ in table) == NAME_MAX
    assert table.rates_of(table[busy], step / 100).requests == pytest.approx(100, rel=0.01)


def test_a_rate_ends_with_its_requests_and_the_last_error_stays():
    table = ClientTraffic()
    table.advance_time(0)
    table.count_error(client("a"), ErrorCode.MESSAGE_TOO_LARGE, "orders")
    for second in range(11):
        table.advance_time(second)
    counts = table[client("a")]
    assert (table.rates_of(counts, 10).errors, counts.errors, counts.last_error.topic) == (0, 1, "orders")


async def test_the_nodes_are_summed_and_the_quiet_clients_share_a_row():
    def node(time_ms):
        error = ClientError(time_ms, "CODE", f"topic-{time_ms}")
        loads = [
            ClientLoad(*client(str(n)), TrafficAmounts(n), TrafficAmounts(n), error) for n in range(LISTED_MAX + 3)
        ]
        return NodeClients([], 0, [], {}, loads, ClientLoad(total=TrafficAmounts(10)))

    listed, rest = await busiest_clients([node(2), node(1), NodeClients([], 0, [], {})])
    assert (len(listed), listed[0].total.requests) == (LISTED_MAX, 2 * (LISTED_MAX + 2))
    assert (rest.total.requests, listed[0].last_error.topic) == (26, "topic-2")


def test_an_error_names_only_a_topic_that_the_caller_may_describe():
    rights = SimpleNamespace(sees_topic="orders".__eq__)
    loads = [ClientLoad(last_error=ClientError(1, "CODE", topic)) for topic in ("orders", "salaries")]
    assert [_visible(load, rights).last_error.topic for load in loads] == ["orders", ""]


def publish(topic):
    return messaging_pb2.PublishRequest(topic=topic, records=[log_pb2.Record(value=bytes(1000))])


async def use_kafka(address):
    async with AIOKafkaProducer(bootstrap_servers=address, client_id="till") as producer:
        await producer.send_and_wait("orders", bytes(1000))
        with pytest.raises(MessageSizeTooLargeError):
            await producer.send_and_wait("orders", bytes(9000))
    admin = AIOKafkaAdminClient(bootstrap_servers=address, client_id="setup")
    await admin.start()
    await admin.create_topics([NewTopic("orders", 1, 1)])
    await admin.close()


async def use_grpc(address):
    def channel_of(agent):
        return grpc.aio.insecure_channel(address, [("grpc.primary_user_agent", agent)])

    async with channel_of("shop") as channel:
        stub = messaging_pb2_grpc.MessagingServiceStub(channel)
        await stub.Publish(publish("orders"))
        with pytest.raises(grpc.aio.AioRpcError):
            await stub.Publish(publish("typo"))
    async with channel_of("stream") as channel:
        messages = [messaging_pb2.StreamPublishRequest(publish=publish("orders"))] * 3
        stream = messaging_pb2_grpc.MessagingServiceStub(channel).StreamPublish(iter(messages))
        assert len([response async for response in stream]) == 3
    async with channel_of("reader") as channel:
        for offset in 0, 99:
            position = log_pb2.FetchPartition(topic="orders", offset=offset)
            await log_pb2_grpc.LogServiceStub(channel).Fetch(log_pb2.FetchRequest(partitions=[position]))


async def use_http(site):
    headers = {"Content-Type": "application/json", "User-Agent": "script"}
    pull = json.dumps({"group": "g", "topics": ["nowhere"]}).encode()
    assert (await site.call("/ottla.v1.MessagingService/Pull", headers, "POST", pull)).status == 404
    read = "/ottla.v1.MessagingService/Read?topic=orders&start=START_POSITION_EARLIEST&stop_when_caught_up=true"
    assert (await site.call(read, {"User-Agent": "page"})).status == 200


async def test_each_protocol_counts_its_clients(tmp_path):
    async with one_node(tmp_path, *LEASE) as one:
        await one.admin.create_topic("orders", configs={"max.message.bytes": "5000"})
        await until(lambda: leads(one, "orders"), "the log of orders")
        await use_kafka(one.addresses["KAFKA"])
        await use_grpc(one.addresses["GRPC"])
        await use_http(one.site)
        _, found = await one.ask_api("GET", "/clients")
    rows = {row["name"].split(" ")[0]: row for row in found["traffic"]}
    totals = {name: row["total"] for name, row in rows.items()}
    errors = {name: (last["code"], last["topic"]) for name, row in rows.items() if (last := row["last_error"])}
    assert errors == {
        "till": ("MESSAGE_TOO_LARGE", "orders"),
        "setup": ("TOPIC_ALREADY_EXISTS", "orders"),
        "shop": ("UNKNOWN_TOPIC_OR_PARTITION", "typo"),
        "reader": ("OFFSET_OUT_OF_RANGE", "orders"),
        "script": ("UNKNOWN_TOPIC_OR_PARTITION", "nowhere"),
    }
    assert {totals[name]["errors"] for name in errors} == {1}
    assert [totals[name]["requests"] for name in ("shop", "stream", "reader", "script", "page")] == [2, 3, 2, 1, 1]
    assert [totals[name]["bytes_in"] // 1000 for name in ("till", "shop", "stream")] == [10, 2, 3]
    assert min(totals[name]["bytes_out"] for name in ("reader", "page")) > 5000 > totals["till"]["bytes_out"] > 0
    assert {(row["principal"], row["host"]) for row in rows.values()} == {("User:ANONYMOUS", "127.0.0.1")}
    assert [rows[name]["listener"] for name in ("till", "shop", "script")] == ["KAFKA", "GRPC", "HTTP"]
