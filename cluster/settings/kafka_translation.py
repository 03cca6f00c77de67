"""Translates the listeners, roles and voters of a Kafka node to those of an Ottla node. Pure.

Kafka's listeners have free names, and other settings say what they are for. In Ottla, the name says it.
A broker without `process.roles` was configured for ZooKeeper. Its settings name no other broker, so it runs standalone.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from ottla.cluster.errors import ConfigurationError
from ottla.cluster.settings.initial_topics import parse_topics
from ottla.cluster.settings.listener_overrides import PREFIX, split_override
from ottla.cluster.settings.loopback import is_loopback
from ottla.cluster.settings.sources import ENVIRONMENT, GivenSetting
from ottla.kraft.metadata.kafka_settings import is_ignored
from ottla.kraft.metadata.requests import NewTopic

_OLD_ADDRESS_KEYS = ("host.name", "port", "advertised.host.name", "advertised.port")
"""Before Kafka 3, a broker could have these instead of listeners."""
_TOPICS, _TOPICS_SEPARATOR = "create.topics", "create.topics.separator"
TRANSLATED_KEYS = frozenset({*_OLD_ADDRESS_KEYS, _TOPICS, _TOPICS_SEPARATOR})
"""The keys that only the translation knows."""

_ALL_INTERFACES = ("0.0.0.0", "[::]", "::")
_LOOPBACK = "127.0.0.1"
_ADDED_PORTS = {"GRPC": 9090, "HTTP": 8080}
"""The ports at which Ottla's commands and the image's health check expect a node."""
_PEER_PORT = 9190
_OTTLA_NAME = re.compile(r"(GRPC|HTTP|KAFKA)(_.*)?")
_LISTENER = re.compile(r"([\w-]+)://(.*):(\d{1,5})", re.ASCII)
_CONTROLLER_NAMES, _INTER_BROKER_NAME = "controller.listener.names", "inter.broker.listener.name"
_VOTERS, _BOOTSTRAP = "controller.quorum.voters", "controller.quorum.bootstrap.servers"
_PROTOCOL_MAP = "listener.security.protocol.map"
_USE_OWN_SETTINGS = "give a secure node Ottla's own settings (docs/kafka/brokers.md#secure-clusters)"
_INTERNAL_TOPICS = {
    "offsets.topic.replication.factor": "the offsets of groups",
    "transaction.state.log.replication.factor": "the states of transactions",
}
_AUTHORIZER, _ALLOW_EVERYONE = "authorizer.class.name", "allow.everyone.if.no.acl.found"
_ALLOW_INSECURE = "allow.insecure.listeners"


class Translation(NamedTuple):
    """The changes and risks that a node logs about its translated settings, and the topics that it creates."""

    notes: tuple[str, ...]
    risks: tuple[str, ...]
    topics: tuple[NewTopic, ...]


class TranslatedSettings(NamedTuple):
    """Settings in Ottla's terms. They must not be used if there are problems."""

    settings: dict[str, GivenSetting]
    translation: Translation
    problems: list[str]
    unsupported: list[str]
    """Problems that stop only a new node."""


class _Listener(NamedTuple):
    name: str
    host: str
    port: int

    def __str__(self) -> str:
        return f"{self.name}://{self.host}:{self.port}"


def describes_kafka_node(settings: Mapping[str, GivenSetting]) -> bool:
    """Return whether settings need the translation, like those of Kafka's `server.properties`."""
    controller, zookeeper = settings.get(_CONTROLLER_NAMES), settings.get("zookeeper.connect")
    if zookeeper and zookeeper.value and zookeeper.origin.endswith(".properties"):
        return True
    return "process.roles" in settings and bool(controller and not is_ignored(controller.key, str(controller.value)))


def translate(
    settings: Mapping[str, GivenSetting], environment: Mapping[str, str], *, in_image: bool
) -> TranslatedSettings:
    """Translate the settings of a Kafka node. The `environment` only improves notes and advice."""
    return _Translator(settings, environment, in_image=in_image).translate_node()


class _Translator:
    """Removes Kafka's settings as it reads them, so that none is reported twice, and adds Ottla's."""

    def __init__(self, settings: Mapping[str, GivenSetting], environment: Mapping[str, str], *, in_image: bool) -> None:
        self._environment = environment
        self._given = settings
        self._in_image = in_image
        self._settings = {key: setting for key, setting in settings.items() if not key.startswith("zookeeper.")}
        self._notes: list[str] = []
        self._risks: list[str] = []
        self._problems: list[str] = []
        self._unsupported: list[str] = []
        self._roles = sorted(_items(self._take("process.roles")))
        self._controller_names = _items(self._take(_CONTROLLER_NAMES).upper())
        self._inter_broker_name = self._take(_INTER_BROKER_NAME).upper() or "PLAINTEXT"
        self._listeners, self._advertised = self._take_addresses()

    def translate_node(self) -> TranslatedSettings:
        topics = self._take_topics()
        if self._roles:
            self._translate_roles()
            voters = self._translate_voters()
        else:
            voters = [self._translate_standalone(topics)]
        self._refuse_security()
        is_alone = len(voters) == 1 and self._roles != ["broker"]
        self._translate_listeners(voters, is_alone=is_alone)
        if "CLUSTER_ID" in self._environment:
            self._notes.append("CLUSTER_ID is not used: the cluster chooses its own id")
        if not is_alone:
            self._risks += self._single_replica_risks()
        translation = Translation(tuple(self._notes), tuple(self._risks), topics)
        return TranslatedSettings(self._settings, translation, self._problems, self._unsupported)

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
                self._problems.append(f"{self._given.get(key, key)}: {item!r} is not NAME://host:port")
        return listeners

    def _take_addresses(self) -> tuple[list[_Listener], list[_Listener]]:
        """Return the listeners and the advertised listeners, with the defaults of Kafka and its images."""
        host, port, advertised_host, advertised_port = map(self._take, _OLD_ADDRESS_KEYS)
        if self._roles or self._value("advertised.listeners"):
            self._notes += [f"{self._given[key]} is not used" for key in _OLD_ADDRESS_KEYS if key in self._given]
            advertised = self._take_listeners("advertised.listeners")
            # Confluent's image listens at the advertised ports.
            derived = "" if self._roles else ",".join(str(listener._replace(host="")) for listener in advertised)
            return self._take_listeners("listeners", derived or "PLAINTEXT://:9092"), advertised
        if not (advertised_host or host or self._value("listeners") or self._value("zookeeper.connect")):
            advertised_host = _LOOPBACK
        port = port or "9092"
        old_address = f"PLAINTEXT://{advertised_host or host}:{advertised_port or port}"
        return (
            self._take_listeners("listeners", f"PLAINTEXT://{host}:{port}"),
            self._take_listeners("advertised.listeners", old_address if advertised_host or advertised_port else ""),
        )

    def _take_topics(self) -> tuple[NewTopic, ...]:
        try:
            # A separator of white space is stripped, and white space always separates.
            separator = self._take(_TOPICS_SEPARATOR) if _TOPICS_SEPARATOR in self._given else ","
            return parse_topics(self._take(_TOPICS), separator)
        except ConfigurationError as error:
            self._unsupported.append(f"{self._given[_TOPICS]}: {error}")
            return ()

    def _translate_standalone(self, topics: Iterable[NewTopic]) -> str:
        """Make a broker without roles the only voter of its cluster, and return that voter."""
        node_id = self._value("node.id") or self._value("broker.id")
        self._take("broker.id")
        # With -1, ZooKeeper assigns the id.
        node_id = "1" if node_id in ("", "-1") else node_id
        if self._value("zookeeper.connect"):
            self._risks.append(
                "Ottla does not use ZooKeeper, so this node runs alone, as a cluster of one. Other brokers with the "
                "same ZooKeeper would be separate clusters (docs/kafka/brokers.md#zookeeper)"
            )
        if quorum := self._take(_VOTERS) + self._take(_BOOTSTRAP):
            self._refuse_voters_without_roles(quorum)
            return quorum
        self._refuse_several_brokers(topics)
        self._controller_names = ["PEER"]
        self._listeners.append(_Listener("PEER", _LOOPBACK, _PEER_PORT))
        voter = f"{node_id}@{_LOOPBACK}:{_PEER_PORT}"
        self._put("node.id", [node_id])
        self._put(_VOTERS, [voter])
        return voter

    def _refuse_voters_without_roles(self, quorum: str) -> None:
        """Name all missing lines. Debezium's image derives them from its variables NODE_ROLE and NODE_ID."""
        roles = "broker" if self._environment.get("NODE_ROLE") == "broker" else "broker,controller"
        lines = {"process.roles": roles}
        node_id = self._value("node.id") or self._value("broker.id")
        if not node_id:
            node_id = lines["node.id"] = self._environment.get("NODE_ID") or "1"
        voters = _items(quorum) or [""]
        port = next((voter for voter in voters if voter.startswith(f"{node_id}@")), voters[0]).rpartition(":")[2]
        own = [listener.name for listener in self._listeners if str(listener.port) == port]
        if not self._controller_names:
            self._controller_names = own[:1] or ["CONTROLLER"]
            lines[_CONTROLLER_NAMES] = self._controller_names[0]
        if not own:
            self._listeners.append(
                _Listener(self._controller_names[0], "", int(port) if port.isdecimal() else _PEER_PORT)
            )
            if roles != "broker":
                lines["listeners"] = ",".join(map(str, self._listeners))
        spelled = (f"  {self._line(key, value)}" for key, value in lines.items())
        self._problems.append("\n  ".join(["the node has voters, but no roles. Set:", *spelled]))

    def _refuse_several_brokers(self, topics: Iterable[NewTopic]) -> None:
        """Each broker of a cluster with ZooKeeper would otherwise become a healthy cluster of its own."""
        for_one_node = {
            key: "1"
            for key in self._given
            if key in ("node.id", "broker.id") or key.endswith(".replication.factor")
            if re.fullmatch("[2-9]|[1-9][0-9]+", self._value(key))
        }
        if any(topic.replication_factor > 1 for topic in topics):
            for_one_node[_TOPICS] = re.sub(r"(:\d+):\d+", r"\1:1", self._value(_TOPICS))
        if not for_one_node:
            return
        for_three_nodes = {
            "process.roles": "broker,controller",
            _VOTERS: ",".join(f"{node_id}@kafka{node_id}:{_PEER_PORT}" for node_id in (1, 2, 3)),
            _CONTROLLER_NAMES: "CONTROLLER",
        }
        listeners = ",".join([*map(str, self._listeners), f"CONTROLLER://:{_PEER_PORT}"])
        lines = [
            "this broker seems to be one of several, but Ottla does not find other brokers through ZooKeeper.",
            "To run one node, remove the other brokers and set:",
            *(f"  {self._line(key, value)}" for key, value in for_one_node.items()),
            "To run three nodes, give each a new volume and these settings, with your broker ids and host names:",
            *(f"  {self._line(key, value)}" for key, value in for_three_nodes.items()),
            "Each node also needs its own id, and CONTROLLER after its own listeners. For this one, that is:",
            f"  {self._line('listeners', listeners)}",
        ]
        self._unsupported.append("\n  ".join(lines))

    def _line(self, key: str, value: str) -> str:
        """Spell a setting as the user writes it: as a variable in a compose file, or as a property."""
        variables = {
            setting.key: setting.name
            for setting in self._given.values()
            if setting.origin == ENVIRONMENT and setting.name.startswith("KAFKA_")
        }
        name = variables.get(key, f"KAFKA_{key.upper().replace('.', '_')}")
        return f"{name}: {value}" if variables else f"{key}={value}"

    def _translate_roles(self) -> None:
        if self._value("zookeeper.connect"):
            self._notes.append(f"{self._given['zookeeper.connect']} is not used")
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
        if self._value(_AUTHORIZER) and self._value(_ALLOW_EVERYONE).lower() == "true":
            self._settings.pop(_AUTHORIZER)
            lines = (f"  {self._line(key, self._value(key))}" for key in (_AUTHORIZER, _ALLOW_EVERYONE))
            advice = "an authorizer is not translated. Without ACLs, this one allows everything, so remove:"
            self._problems.append("\n  ".join([advice, *lines]))
        for key, setting in list(self._settings.items()):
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

    def _translate_listeners(self, voters: list[str], *, is_alone: bool) -> None:
        hosts = [listener.host for listener in self._advertised if listener.host]
        hosts += [voter.partition("@")[2].rpartition(":")[0] for voter in voters]
        # Kafka binds a listener without a host to all interfaces. Ottla does that only if it is allowed to.
        is_local = all(map(is_loopback, hosts)) and self._value(_ALLOW_INSECURE).lower() not in ("true", "1")
        default_host = _LOOPBACK if is_local else "0.0.0.0"
        bound = [_Listener(self._ottla_name(name), host or default_host, port) for name, host, port in self._listeners]
        self._notes += [
            f"the listener {old} is {new}" for old, new in zip(self._listeners, bound, strict=True) if old != new
        ]
        if is_local and not all(listener.host for listener in self._listeners):
            self._notes.append("listeners without a host are on loopback, because allow.insecure.listeners is not set")
            if self._in_image and _ALLOW_INSECURE not in self._given:
                self._unsupported.append(
                    "the listeners are on the container's loopback interface, where no published port reaches them: "
                    'add the variable `OTTLA_ALLOW_INSECURE_LISTENERS: "true"`'
                )
        advertised = [_Listener(self._ottla_name(name), host, port) for name, host, port in self._advertised if host]
        if self._roles == ["broker"] and all(listener.name != "PEER" for listener in bound):
            # Kafka's brokers replicate through a client listener, whose host the other nodes can therefore reach.
            name = self._ottla_name(self._inter_broker_name)
            for listeners in (bound, advertised):
                listeners += [_Listener("PEER", old.host, _PEER_PORT) for old in listeners if old.name == name]
            self._notes.append(f"the listener PEER is added at port {_PEER_PORT}, for the other nodes")
        if sum(listener.name == "PEER" for listener in bound) != 1:
            key = _INTER_BROKER_NAME if self._roles == ["broker"] else _CONTROLLER_NAMES
            self._problems.append(f"{key} must name exactly one of the listeners, which the nodes then use")
        self._add_listeners(bound, advertised, is_alone=is_alone)
        self._put("listeners", bound)
        self._put("advertised.listeners", advertised)
        self._rename_overrides()

    def _add_listeners(self, bound: list[_Listener], advertised: list[_Listener], *, is_alone: bool) -> None:
        """Add gRPC and HTTP. In the image, they are as open as Kafka's listeners; elsewhere, they are on loopback."""
        hosts = [listener.host for listener in bound if listener.name.startswith("KAFKA") and self._in_image]
        hosts = [host for host in hosts if not is_loopback(host)]
        binds_all = any(host in _ALL_INTERFACES for host in hosts)
        advertised_host = _single_node_host(bound, advertised) if binds_all and is_alone else ""
        for name, port in _ADDED_PORTS.items():
            if any(listener.name.startswith(name) for listener in bound):
                continue
            added = [_Listener(name, "0.0.0.0" if binds_all else _LOOPBACK, port)]
            if any(listener.port == port for listener in bound):
                self._problems.append(
                    f"a listener has port {port}, which Ottla uses for {name}: add {name}://{added[0].host}:PORT with "
                    "another port to the listeners"
                )
            if hosts and not binds_all:
                # The health check and commands in the container still connect to loopback.
                advertised_host = hosts[0]
                added.append(_Listener(f"{name}_NETWORK", advertised_host, port))
            bound += added
            if advertised_host and all(listener.name != name for listener in advertised):
                advertised.append(_Listener(name, advertised_host, port))
            if hosts:
                self._risks.append(
                    f"the listener {added[-1]} is added, and needs no login, like the Kafka listeners. To close it to "
                    f"the network, add {name}://{_LOOPBACK}:{port} to the listeners"
                )
            else:
                self._notes.append(
                    f"the listener {added[0]} is added; name {name} in the listeners to choose its address"
                )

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


def _single_node_host(bound: list[_Listener], advertised: list[_Listener]) -> str:
    """Return the host that a single node advertises for its added listeners, or "" for the default.

    Other containers must reach it, unless all Kafka clients are on the host. An address or a name with a dot, such as
    `host.docker.internal`, would work only if the added ports were published.
    """
    advertised_hosts = {listener.name: listener.host for listener in advertised}
    hosts = [advertised_hosts.get(listener.name, "") for listener in bound if listener.name.startswith("KAFKA")]
    if all(map(is_loopback, hosts)):
        return _LOOPBACK
    return next((host for host in hosts if re.fullmatch(r"[\w-]+", host) and not is_loopback(host)), "")


def _items(text: str) -> list[str]:
    return [item.strip() for item in text.split(",") if item.strip()]
