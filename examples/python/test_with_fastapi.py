"""Tests a web application while a leader dies."""

import contextlib

import aiokafka
import fastapi
import fastapi.testclient


def make_app(bootstrap: str, topic: str) -> fastapi.FastAPI:
    @contextlib.asynccontextmanager
    async def lifespan(app):
        async with aiokafka.AIOKafkaProducer(bootstrap_servers=bootstrap) as app.state.producer:
            yield

    app = fastapi.FastAPI(lifespan=lifespan)

    @app.post("/orders/{name}")
    async def order(name: str):
        await app.state.producer.send_and_wait(topic, name.encode())

    return app


def test_an_order_is_kept_while_a_leader_dies(ottla_cluster):
    topic = ottla_cluster.topic()
    client = fastapi.testclient.TestClient(make_app(ottla_cluster.kafka, topic))
    with client, ottla_cluster.kill_leader(topic):
        assert client.post("/orders/apple").status_code == 200
    assert [record.value for record in ottla_cluster.read(topic, 1)] == [b"apple"]
