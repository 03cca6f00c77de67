"""Generates docs/reference/scenarios.md: the keys of `chaos/scenario.py`, the kinds of faults, and the checks."""

import ast
import inspect
import json
from collections.abc import Iterator
from itertools import pairwise
from pathlib import Path

import msgspec
from msgspec import inspect as types

from docgen.tables import table
from ottla.chaos import scenario
from ottla.chaos.checkers.anomaly import CHECKS
from ottla.chaos.faults.kinds import KINDS
from ottla.chaos.faults.support import target_types

TARGET = Path(__file__).parents[1] / "docs/reference/scenarios.md"
HEAD = """\
# Chaos scenarios

`make docs` generates this page from [`scenario.py`](../../ottla/chaos/scenario.py) and its neighbours. A scenario
is a TOML file for a test of [a cluster](../chaos/clusters.md) or of [a service](../chaos/services.md).
`ottla chaos scenarios NAME` prints a built-in one.
"""
SECTIONS: dict[str, tuple[type[msgspec.Struct], str]] = {
    "At the top": (
        scenario.ChaosScenario,
        """\
`nodes`, `node_config` and `host_load` do not apply to a cluster that is already running. Even with `overlap`, a
rolling restart, a new address and damage to data wait for the cluster's recovery.""",
    ),
    "`[workload]`": (
        scenario.Workload,
        """\
In a group, `kafka-848` uses the protocol of KIP-848, and `consume` and `pull` are plain gRPC. The report lists
where each client differs from its library's defaults.""",
    ),
    "`[guarantees]`": (
        scenario.Guarantees,
        """\
A member that could not leave its group keeps its partitions until its session expires, 45 s with KIP-848. Each new
coordinator starts that session again, so overlapping faults may need a higher `recovery_seconds`.""",
    ),
    "`[[faults]]`": (
        scenario.FaultRule,
        """\
The roles are `leader` and `follower` (also with a partition, as in `leader:0`), `controller`, `coordinator` (of the
first group), `non-leader` (neither the controller nor a leader), `node:2`, `any`, `all`, `app` (an instance of a
service) and, in the simulator, `host`. There are also `transaction-coordinator` and `transaction-leader` (of a
random processor, and of its input), `share-coordinator` (of a random partition) and `share-group-coordinator`. A
node has one fault at a time. If Kafka has dedicated controllers, the test skips the role `controller`, and warns.

- With `until_failover`, the limits of downtime default to 10 s and 30 s, or 60 s and 180 s for other brokers than
  Ottla. librdkafka's `socket.timeout.ms` defaults to 1 s for producers and 2 s for consumers, because it would
  otherwise wait a minute for a paused node.
- A `lasting` fault begins after three healthy seconds. From its tenth second on, an acknowledgement may take three
  times the normal latency plus 0.5 s. A consumer gets 2 s more, a group 12 s, and a transaction must commit within
  3 s.
- `damage` flips a bit of a batch, zeroes up to 512 bytes, removes the end of the last segment, a segment or the
  folder, or rolls the files back by `seconds`. `rot` can do only the first two.""",
    ),
    "`[app]`": (
        scenario.AppWorkload,
        """\
`$id` has ten digits, fits a 32-bit integer, and is new in every run, also with the same seed. For `dead_letters`, a
plain name is enough if they keep the record's headers, or have `$id` in their key or value. `ordered` needs the
test's own records and a topic of results. For a compose service beside another Kafka, give both `--compose` and
`--bootstrap`.""",
    ),
    "`input` of `[app]`": (scenario.AppInput, "It runs up to `rate` times a second, with `sh`."),
    "`results` and `dead_letters` of `[app]`": (scenario.AppResults, ""),
    "`[transactions]`": (
        scenario.TransactionWorkload,
        """\
A transaction writes four records to random partitions, and commits the offset of its input. One topic is compacted,
and one is trimmed every 5 s. With the ending `timeout`, the processor waits for about its timeout and then tries to
commit. With `zombie`, it tries that after a successor has taken over its id. With `kill`, it dies at a random
moment, and with `abandon` before its commit. A commit that ends with an error counts as committed if any reader has
one of its records.

The writes of different transactional ids may interleave, as [Jepsen
found](https://jepsen.io/analyses/redpanda-21.10.1), so the checks do not count their order as a dependency. Without
KIP-890, a late request can become part of the next transaction. So a fault that delays librdkafka's requests can
cause real anomalies, on Ottla and on Apache Kafka.""",
    ),
    "`[shares]`": (
        scenario.ShareWorkload,
        """\
With `acknowledge`, a member accepts 80% of a response's records, releases 15% and rejects 5%. With `renew`, it
first renews their locks, which librdkafka cannot. With `expire`, it waits for about a lock's duration. With `close`
and `kill`, it ends without acknowledging, and a new member starts.""",
    ),
    "`[jobs]`": (scenario.JobWorkload, "After the faults, the test checks that the queue moves."),
    "`[timers]`": (scenario.TimerWorkload, "After the faults, the test checks which records have appeared."),
    "`[counters]`": (scenario.CounterWorkload, "They often decide on a stale state, and repeat old requests."),
    "`[orders]`": (scenario.OrderWorkload, "They repeat some changes, and give up on others."),
    "`[storage]`": (
        scenario.StorageWorkload,
        """\
`compacted` updates and deletes keys. `trimmed` and `tiered` write, delete and look up records while retention
deletes segments. `chained` writes in the order of a handler, so that a restore must not have a step without the one
before.""",
    ),
    "`[simulator]`": (scenario.SimulatorOptions, ""),
    "`[[features]]`": (scenario.Feature, "An option such as `--nodes` turns off the features that would change it."),
}
FAULTS = {
    "kill pause restart": "SIGKILL, SIGSTOP, or a planned stop",
    "rolling-restart": "each node restarts when the one before is in sync",
    "rolling-upgrade": "the same, but the hook `upgrade` starts the node",
    "cpu-pressure": "the node runs for a tenth of the time",
    "stalls": "it is paused again and again, for about `amount` or a broker session, while all responses are late",
    "memory-pressure": "its cached pages, and with swap its heap, are evicted. This needs Linux, and no tmpfs",
    "power-cut": "it dies and loses unsynced data. Real processes need root and loop devices",
    "off-after-outage": "all nodes crash, and this one stays silent. The others must elect leaders within 5 s",
    "isolate": "its links to all other nodes are cut",
    "isolate-outgoing isolate-incoming": "the same in one direction",
    "cut": "its link to one other node is cut",
    "cut-one-way": "the same in one direction",
    "cut-from-brokers": "it is cut from all but the controller. The controller itself is cut from half of the others",
    "bridge": "the other nodes are split into halves, and only this one reaches both",
    "minority": "it is on the smaller side of a network partition",
    "slow throttle breaking-connections": "its links delay messages, have a low bandwidth, or reset connections",
    "wrong-mtu": "its links drop messages of more than 1,400 bytes. Set `padding_bytes`",
    "half-open": "its open streams go silent and time out after 5 s; new ones work",
    "late-responses lost-responses": "its responses to clients are held back, or lost with their connection",
    "fd-limit": "it cannot open files",
    "full-disk slow-disk hanging-disk": "writes find no space; fsyncs are slow, or do not return",
    "failing-disk io-errors": "fsyncs, or some reads and writes, fail. Then the node is restarted",
    "read-errors": "all reads of its files fail, while a new consumer reads the topic",
    "clock-jump clock-drift": "its wall clock is wrong",
    "clock-at-boot clock-at-outage": "it restarts, alone or with all others, and its clock is wrong by 30 days",
    "rot": "bytes of a segment change while it runs. The replica must be repaired",
    "damage-at-restart damage-at-outage": "a replica is damaged while the node is down, or while all nodes are",
    "flip-bit zero-bytes truncate-file delete-file": "a file is damaged. A node that fails for 15 s is emptied",
    "lose-data": "it restarts with an empty data directory",
    "lose-majority": "two of three nodes lose their data, and the test recovers the third",
    "new-address": "it restarts at a new address",
    "remove-voter": "it is removed from the quorum, restarted, and added again",
    "transfer-quorum": "the quorum's leadership moves about twice a second",
    "change-settings": "`min.insync.replicas`, `segment.bytes` and `retention.ms` change, and are restored",
    "reassign": "a replica moves off the node and back",
    "topic-churn recreate-topic": "another topic is created and deleted; with the second, again under the same name",
}
TAIL = """
## Kinds of faults

`new` is a cluster of real processes that the test starts, and `hooks` one with `--dir`, or with `--bootstrap` and
the hooks for that fault. In its own clusters, the test injects faults inside the nodes, so it needs no root. In a
compose cluster, it drops the IPv4 packets between containers. Clients reach all nodes during faults of links. A
fault without an observed effect makes the test INCONCLUSIVE.

{faults}
## Checks

An anomaly violates one of these guarantees. Those of the log have the names of Jepsen's Kafka test.

{checks}"""


def page() -> str:
    """Return the page."""
    assert sorted(" ".join(FAULTS).split()) == sorted(KINDS), "describe each kind of fault once, in FAULTS"
    parts = [HEAD]
    for heading, (struct, note) in SECTIONS.items():
        summary = "" if struct is scenario.ChaosScenario else f"{inspect.getdoc(struct)}\n\n"
        parts.append(f"\n## {heading}\n\n{summary}{table(('key', 'default', 'allowed', 'meaning'), _keys(struct))}")
        parts.append(f"\n{note}\n" if note else "")
    faults = [(_codes(kinds.split()), what, _clusters(kinds.split())) for kinds, what in FAULTS.items()]
    checks = [(f"`{name}`", guarantee) for name, guarantee in CHECKS.items()]
    return "".join(parts) + TAIL.format(
        faults=table(("kind", "what happens", "clusters"), faults), checks=table(("anomaly", "guarantee"), checks)
    )


def _keys(struct: type[msgspec.Struct]) -> Iterator[tuple[str, str, str, str]]:
    """Yield a row for each key, except for the tables that have a section of their own."""
    (definition,) = ast.parse(inspect.getsource(struct)).body
    meanings = {
        key.target.id: " ".join(text.value.value.split())
        for key, text in pairwise(definition.body)
        if isinstance(key, ast.AnnAssign) and isinstance(text, ast.Expr)
    }
    described = [section for section, _ in SECTIONS.values()]
    for field in types.type_info(struct).fields:
        inner = [kind.cls for kind in _parts(field.type) if isinstance(kind, types.StructType)]
        assert all(cls in described for cls in inner), f"give `{field.name}` a section"
        if field.name in meanings or not inner:
            allowed = ", ".join(filter(None, map(_allowed, _parts(field.type))))
            yield f"`{field.name}`", _default(field), allowed, meanings.get(field.name, "")


def _parts(kind: types.Type) -> Iterator[types.Type]:
    """Yield the types of the alternatives, items or keys of a type, or else itself."""
    if isinstance(kind, types.UnionType):
        yield from (part for each in kind.types for part in _parts(each))
    elif isinstance(kind, types.VarTupleType):
        yield from _parts(kind.item_type)
    else:
        yield kind.key_type if isinstance(kind, types.DictType) else kind


def _allowed(kind: types.Type) -> str:
    if isinstance(kind, types.LiteralType):
        return _codes(list(kind.values))
    if not isinstance(kind, types.IntType | types.FloatType):
        return ""
    if kind.le is None:
        return "" if kind.ge is None else f"from {kind.ge:,}"
    return f"up to {kind.le:,}" if kind.ge is None else f"{kind.ge:,} to {kind.le:,}"


def _default(field: types.Field) -> str:
    if field.required:
        return "**required**"
    value = field.default_factory() if field.default is msgspec.NODEFAULT else field.default
    return "" if value in (None, "", (), {}) else "`" + json.dumps(value).replace('": ', '" = ') + "`"


def _clusters(kinds: list[str]) -> str:
    (types_of_all,) = {
        tuple(target_types(scenario.ChaosScenario(faults=(scenario.FaultRule((kind,)),)))) for kind in kinds
    }
    return ", ".join(types_of_all)


def _codes(words: list[str]) -> str:
    return ", ".join(f"`{word}`" for word in words)
