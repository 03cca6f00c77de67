"""The settings in which the test's clients differ from their libraries' defaults. The history records them."""

from typing import Any

from ottla.chaos.clients.ports import FOLLOWER_RACK, ClientSetup

SETTINGS: dict[str, Any] = {
    "client.id": "ottla-chaos",
    "log_level": 0,
    # A producer's next metadata request would otherwise create the topic again after the test has deleted it.
    "allow.auto.create.topics": False,
    # With the defaults, a test would mostly measure how long the library waits before it looks for a new leader.
    "reconnect.backoff.ms": 20,
    "reconnect.backoff.max.ms": 500,
    "retry.backoff.ms": 20,
    "retry.backoff.max.ms": 200,
    "topic.metadata.refresh.interval.ms": 1000,
    "metadata.max.age.ms": 900_000,
}
"""Those of all librdkafka clients."""


def producer_settings(setup: ClientSetup) -> dict[str, Any]:
    """Return the settings of librdkafka's producer, or the arguments of the SDK's."""
    settings: dict[str, Any] = {}
    if setup.kind.startswith("grpc"):
        settings["delivery_timeout_s"] = setup.delivery_timeout_s
        if setup.kind != "grpc":
            settings["idempotent"] = False
        if setup.kind.endswith("acks-1"):
            settings["acks"] = "leader"
        if setup.compresses:
            settings["compression"] = "zstd"
    elif _uses_librdkafka(setup):
        # With 2 ms of linger, librdkafka's threads took a third of a core more at 120 records per second.
        settings = SETTINGS | {"linger.ms": 0, "delivery.timeout.ms": round(setup.delivery_timeout_s * 1000)}
        if setup.kind == "kafka":
            settings["enable.idempotence"] = True
        if setup.kind.endswith("acks-1"):
            settings["acks"] = 1
        settings |= setup.producer_config
    return settings


def consumer_settings(setup: ClientSetup) -> dict[str, Any]:
    """Return the settings of librdkafka's consumer, or the arguments of the SDK's."""
    if not _uses_librdkafka(setup):
        return {"enable_auto_commit": False} if setup.kind == "grpc" else {}
    settings = SETTINGS | {
        "enable.auto.commit": False,
        "auto.offset.reset": "earliest",
        "fetch.error.backoff.ms": 20,
        "check.crcs": True,
    }
    if setup.kind == "kafka-follower":
        settings["client.rack"] = FOLLOWER_RACK
    if setup.kind == "kafka-848":
        settings["group.protocol"] = "consumer"
    else:
        # A member whose coordinator dies while it leaves holds up its group for this long; the default is 45 s.
        settings["session.timeout.ms"] = 10_000
    return {**settings, **setup.consumer_config}


def as_texts(settings: dict[str, Any]) -> dict[str, str]:
    """Return settings as the history has them."""
    return {key: str(value).lower() if isinstance(value, bool) else str(value) for key, value in settings.items()}


def _uses_librdkafka(setup: ClientSetup) -> bool:
    return setup.kind.startswith("kafka") and setup.sockets is None
