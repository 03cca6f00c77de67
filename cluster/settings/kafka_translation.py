"""Translates the listeners, roles and voters of a Kafka node (KRaft) to those of an Ottla node. Pure.

Kafka's listeners have free names, and other settings say what they are for. In Ottla, the name says it.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from ottla.cluster.settings.listener_overrides import PREFIX, split_override
from ottla.cluster.settings.loopback import is_loopback
from ottla.cluster.settings.sources import GivenSetting
from ottla.kraft.metadata.kafka_settings import is_ignored

_LOOPBACK = "127.0.0.1"
_ADDED_PORTS = {"GRPC": 9090, "HTTP": 8080}
"""The ports at which Ottla's commands and the image's health check expect a node."""
_BROKER_PEER_PORT = 9190
_OTTLA_NAME = re.compile(r"(GRPC|HTTP|KAFKA)(_.*)?")
_LISTENER = re.compile(r"([\w-]+)://(.*):(\d{1,5})", re.ASCII)
_CONTROLLER_NAMES, _INTER_BROKER_NAME = "controller.listener.names", "inter.broker.listener.name"
_VOTERS, _BOOTSTRAP = "controller.quorum.voters", "controller.quorum.bootstrap.servers"
_PROTOCOL_MAP = "listener.security.protocol.map"
_USE_OWN_SETTINGS = "give a secure node Ottla's own settings (docs/reference/kafka-configuration.md#secure-clusters)"
_INTERNAL_TOPICS = {
    "offsets.topic.replication.factor": "the offsets of groups",
    "transaction.state.log.replication.factor": "the states of transactions",
}


class Translation(NamedTuple):
    """What a node logs about its translated settings: the changes, and the risks of the result."""

    notes: tuple[str, ...]
    risks: tuple[str, ...]


class TranslatedSettings(NamedTuple):
    """Settings in Ottla's terms. They must not be used if there are problems."""

    settings: dict[str, GivenSetting]
    translation: Translation
    problems: list[str]


class _Listener(NamedTuple):
    name: str
    host: str
    port: int

    def __str__(self) -> str:
        return f"{self.name}://{self.host}:{self.port}"


def describes_kafka_node(settings: Mapping[str, GivenSetting]) -> bool:
    """Return whether settings need the translation, like those of Kafka's `server.properties`."""
    controller = settings.get(_CONTROLLER_NAMES)
    return "process.roles" in settings and bool(controller and not is_ignored(controller.key, str(controller.value)))


def translate(settings: Mapping[str, GivenSetting], *, has_cluster_id: bool) -> TranslatedSettings:
    """Translate the settings of a Kafka node. `has_cluster_id` says whether the variable CLUSTER_ID is set."""
    return _Translator(settings).translate_node(has_cluster_id=has_cluster_id)


class _Translator:
    """Removes Kafka's settings as it reads them, so that none is reported twice, and adds Ottla's."""

    def __init__(self, settings: Mapping[str, GivenSetting]) -> None:
        self._given = settings
        self._settings = dict(settings)
        self._notes: list[str] = []
        self._problems: list[str] = []
        self._roles = sorted(_items(self._take("process.roles")))
        self._controller_names = _items(self._take(_CONTROLLER_NAMES).upper())
        self._inter_broker_name = self._take(_INTER_BROKER_NAME).upper() or "PLAINTEXT"
        self._listeners = self._take_listeners("listeners", default="PLAINTEXT://:9092")
        self._advertised = self._take_listeners("advertised.listeners")

    def translate_node(self, *, has_cluster_id: bool) -> TranslatedSettings:
        self._translate_roles()
        self._refuse_security()
        voters = self._translate_voters()
        self._translate_listeners(voters)
        if has_cluster_id:
            self._notes.append("CLUSTER_ID is not used: the cluster chooses its own id")
        risks = tuple(self._single_replica_risks()) if len(voters) > 1 or self._roles == ["broker"] else ()
        return TranslatedSettings(self._settings, Translation(tuple(self._notes), risks), self._problems)

    def _value(self, key: str) -> str:
        return str(self._given[key].value).strip() if key in self._given else ""

    def _take(self, key: str) -> str:
        self._settings.pop(key, None)
        return self._value(key)

    def _put(self, key: str, items: Iterable[object]) -> None:
        source = self._given.get(key, GivenSetting(key, "", key, "the translation of Kafka's settings"))
        self._settings[key] = source._replace(value=",".join(map(str, items)))

    def _take_listeners(self, key: str, default: str = "") -> list[_Listener]:
        listeners = []
        for item in _items(self._take(key) or default):
            if match := _LISTENER.fullmatch(item):
                listeners.append(_Listener(match[1].upper(), match[2], int(match[3])))
            else:
                self._problems.append(f"{self._given[key]}: {item!r} is not NAME://host:port")
        return listeners

    def _translate_roles(self) -> None:
        if self._roles == ["controller"]:
            self._problems.append(
                f"{self._given['process.roles']} is 'controller', but every Ottla node is also a broker: remove the "
                "controller-only nodes, and give three brokers the roles broker,controller"
            )
            return
        self._put("process.roles", self._roles)
        duty = "votes in the metadata quorum" if "controller" in self._roles else "has no vote in the metadata quorum"
        self._notes.append(f"process.roles={','.join(self._roles)}: the node serves partitions and {duty}")

    def _refuse_security(self) -> None:
        """Kafka's key stores and JAAS files cannot be read, and the added listeners would have no protection."""
        pairs = (item.partition(":") for item in _items(self._take(_PROTOCOL_MAP).upper()))
        protocols = {name.strip(): protocol.strip() for name, _, protocol in pairs}
        for name in dict.fromkeys([*(listener.name for listener in self._listeners), *self._controller_names]):
            # As in Kafka, a listener that is named after a protocol uses it.
            protocol = protocols.get(name, name if name in ("SSL", "SASL_PLAINTEXT", "SASL_SSL") else "PLAINTEXT")
            if protocol != "PLAINTEXT":
                self._problems.append(
                    f"the listener {name} uses {protocol}, but TLS and SASL are not translated: {_USE_OWN_SETTINGS}"
                )
        for key, setting in self._given.items():
            plain = split_override(key)[1]
            is_security = plain.startswith(("ssl.", "sasl.", "authorizer.")) or ".sasl." in plain
            if is_security and not is_ignored(plain, str(setting.value)) and self._take(key):
                self._problems.append(f"{setting} is not translated: {_USE_OWN_SETTINGS}")

    def _translate_voters(self) -> list[str]:
        """Return the voters as id@host:port. Without an id and voters, the node would form a cluster of its own."""
        node_id = self._value("node.id") or self._value("broker.id")
        voters, servers = _items(self._take(_VOTERS)), _items(self._take(_BOOTSTRAP))
        if not node_id:
            self._problems.append("node.id is missing: give each node its own number")
        if not voters and len(servers) == 1 and self._is_own_controller(servers[0]):
            voters = [f"{node_id}@{servers[0]}"]
            self._notes.append(f"{_BOOTSTRAP} names only this node, so {_VOTERS}={voters[0]}")
        if not voters:
            reason = f", and {self._given[_BOOTSTRAP]} does not give their ids" if servers else ""
            self._problems.append(f"the voters are unknown{reason}: list them in {_VOTERS} as id@host:port")
        self._put(_VOTERS, voters)
        return voters

    def _is_own_controller(self, address: str) -> bool:
        host, _, port = address.rpartition(":")
        return any(
            listener.name in self._controller_names
            and str(listener.port) == port
            and (listener.host == host or is_loopback(host))
            for listener in (*self._listeners, *self._advertised)
        )

    def _ottla_name(self, name: str) -> str:
        if name in self._controller_names:
            return "PEER"
        return name if _OTTLA_NAME.fullmatch(name) else f"KAFKA_{name}"

    def _translate_listeners(self, voters: list[str]) -> None:
        hosts = [listener.host for listener in self._advertised if listener.host]
        hosts += [voter.partition("@")[2].rpartition(":")[0] for voter in voters]
        # Kafka binds a listener without a host to all interfaces. Ottla does that only if it is allowed to.
        is_local = all(map(is_loopback, hosts)) and self._value("allow.insecure.listeners").lower() not in ("true", "1")
        default_host = _LOOPBACK if is_local else "0.0.0.0"
        bound = [_Listener(self._ottla_name(name), host or default_host, port) for name, host, port in self._listeners]
        self._notes += [f"the listener {old} is {new}" for old, new in zip(self._listeners, bound, strict=True)]
        if is_local and not all(listener.host for listener in self._listeners):
            self._notes.append("listeners without a host are on loopback, because allow.insecure.listeners is not set")
        advertised = [_Listener(self._ottla_name(name), host, port) for name, host, port in self._advertised if host]
        if self._roles == ["broker"] and all(listener.name != "PEER" for listener in bound):
            # Kafka's brokers replicate through a client listener, whose host the other nodes can therefore reach.
            name = self._ottla_name(self._inter_broker_name)
            for listeners in (bound, advertised):
                listeners += [_Listener("PEER", old.host, _BROKER_PEER_PORT) for old in listeners if old.name == name]
            self._notes.append(f"the listener PEER is added at port {_BROKER_PEER_PORT}, for the other nodes")
        if sum(listener.name == "PEER" for listener in bound) != 1:
            key = _INTER_BROKER_NAME if self._roles == ["broker"] else _CONTROLLER_NAMES
            self._problems.append(f"{key} must name exactly one of the listeners, which the nodes then use")
        self._put("listeners", [*bound, *self._added_listeners(bound)])
        self._put("advertised.listeners", advertised)
        self._rename_overrides()

    def _added_listeners(self, bound: list[_Listener]) -> Iterator[_Listener]:
        for name, port in _ADDED_PORTS.items():
            if any(listener.name.startswith(name) for listener in bound):
                continue
            if any(listener.port == port for listener in bound):
                self._problems.append(
                    f"a listener has port {port}, which Ottla uses for {name}: add {name}://{_LOOPBACK}:PORT with "
                    "another port to the listeners"
                )
            added = _Listener(name, _LOOPBACK, port)
            self._notes.append(f"the listener {added} is added; name {name} in the listeners to choose its address")
            yield added

    def _rename_overrides(self) -> None:
        for key in list(self._settings):
            name, plain = split_override(key)
            if name:
                renamed = f"{PREFIX}{self._ottla_name(name.upper()).lower()}.{plain}"
                self._settings[renamed] = self._settings.pop(key)._replace(key=renamed)

    def _single_replica_risks(self) -> Iterator[str]:
        for key, contents in _INTERNAL_TOPICS.items():
            if self._value(key) == "1":
                yield (
                    f"{contents} have one replica, so they are unavailable while its node is down: remove "
                    f"{self._given[key]} before the first start of the cluster"
                )


def _items(text: str) -> list[str]:
    return [item.strip() for item in text.split(",") if item.strip()]
