"""Generates the parts of the documents that come from the code (`make docs`)."""

import re
import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import takewhile
from pathlib import Path

import msgspec

from docgen import host_nodes, limits, messages, metrics, openapi, python_api, scenarios, tour, transcripts
from ottla.cluster.security.authorization.requirements import REQUIRED
from ottla.cluster.settings.node_config import NOT_KEYS, NodeConfig
from ottla.cluster.settings.sources import environment_name
from ottla.kraft.metadata.cluster_defaults import DEFAULTS_KEY, OWN_DEFAULTS
from ottla.kraft.metadata.config_definitions import (
    BROKER_KEYS,
    CLUSTER_ONLY_KEYS,
    SAFETY_KEYS,
    TOPIC_KEYS,
    TOPIC_SYNONYMS,
)
from ottla.kraft.metadata.config_engine import Definition, definitions
from ottla.kraft.metadata.group_config import GROUP_KEYS, GROUP_LIMITS
from ottla.kraft.metadata.kafka_settings import IGNORED, OTHER_SPELLINGS, REFUSED, REFUSED_FOR_TOPICS, RefusedKeys
from ottla.wire.api_keys import ApiKey
from ottla.wire.api_versions import ADVERTISED

TARGET = Path(__file__).parents[1] / "docs/reference/configuration.md"
KAFKA = Path(__file__).parents[1] / "docs/reference/kafka-apis.md"
RIGHTS = Path(__file__).parents[1] / "docs/reference/required-rights.md"
RIGHTS_BEGIN = "<!-- rights table -->"
TABLE_BEGIN, TABLE_END = "<!-- api table -->", "<!-- end of the table -->"

HEAD = """\
# Configuration

`make docs` generates this page from `cluster/settings/node_config.py` and `kraft/metadata/config_definitions.py`. Do
not edit it; a test compares it with the code.

Durations are in milliseconds and sizes in bytes unless the name says otherwise. Settings that Kafka has use Kafka's
names, defaults and units. A node with unknown keys or invalid values does not start, and lists them all.
[Kafka's other settings](#kafkas-other-broker-settings) are ignored or refused.

## Precedence

A node reads its settings from the following sources; later ones override earlier ones: defaults, the file given by
`ottla server --config`, the environment, `--set key=value`. In the environment, `node.id` is `OTTLA_NODE_ID`: add the
prefix `OTTLA_`, use upper case, and replace `.` with `_`. In a TOML file write `"node.id" = 1`, or use tables
(`[node]`, then `id = 1`). A file whose name ends with `.properties` has Kafka's format. Both can be
[saved in the usual ways](limits.md#text-files).

Every `OTTLA_*` variable must be a setting, except those of Ottla's clients, compose files and tests (such as
`OTTLA_BOOTSTRAP` and `OTTLA_HOST`) and those that Kubernetes derives from the names of services (such as `OTTLA_PORT`
and `OTTLA_SERVICE_HOST`). A node [translates](../kafka/brokers.md) the `KAFKA_*` variables of a Kafka node.
Otherwise such a variable has no effect, and the node logs a warning with Ottla's name for it.

The settings of topics and brokers can also be changed at runtime; these values are stored in the cluster's metadata.
The order of precedence, from highest to lowest, is: topic, this broker, all brokers (the cluster), the node's startup
settings, the default. `ottla topics configs TOPIC` shows each value with its source, and so does
`ottla groups configs GROUP`.

The following settings come only from the metadata (topic, then cluster), and never from a single broker's settings or
file, because the controller and every replica must use the same value
([why](../design/consensus.md#settings-of-the-whole-cluster)):
{safety}.
There is one exception: the node that forms the cluster copies them from its file into the metadata.

Ottla rejects Kafka values that it does not support.

## Ottla's and Kafka's defaults

With Ottla's defaults, nothing expires unless you set a retention. With Kafka's, records and the offsets of idle groups
are deleted after seven days, and a new share group skips the records that are waiting. The tables show both values
where they differ. [Retention](../operations/topics.md#kafkas-defaults) says how a cluster chooses, and how to change
it.
"""

NODE = """
## Nodes

These settings cannot be changed while the node runs, except that SIGHUP
[reloads the `ssl.*` keys](../operations/security.md#renewal).
`listener.name.<name>.<key>` overrides a key for one listener, with its name in lower case. This works for the keys that
begin with `ssl.`, `sasl.`, `max.connection`, `connections.max.` and `connection.failed.`.

"""

TOPIC = """
## Topics

Set these with `ottla topics create --config key=value` and `ottla topics alter --config key=value`. The broker key in
the third column is the default for topics that do not set the key.

"""

BROKER = """
## Brokers

Set these for all brokers with `ottla cluster configs --set key=value`, for one broker with `--broker N`, or at
startup in a node's file or environment. Settings marked *cluster* can only be set for all brokers. The defaults for
topics (third column above) can be set here, too.

"""

GROUP = """
## Groups

Set these for a consumer group with `ottla kafka-configs` or Kafka's `kafka-configs`: `--entity-type groups`. The
third column lists the broker keys for the default, minimum and maximum.

"""

SPELLINGS = """
## Kafka's other broker settings

These spellings work when a node starts. As in Kafka, `.ms` overrides `.minutes`, which overrides `.hours`, and
`log.dirs` overrides `log.dir`, whatever their sources are. `log.dirs` must name one folder.

"""

WITHOUT_MEANING = """
These settings have no meaning in Ottla. A node accepts them, at startup and at runtime, and names them in one log line.
It does not store them. `*` stands for any text.

"""

NOT_SUPPORTED = """
These settings are refused, because ignoring them would change safety or behaviour. The empty value and the values in
the second column are accepted.

"""

NOT_SUPPORTED_FOR_TOPICS = """
The same applies to these topic settings. The accepted values are Kafka's defaults; a node neither stores nor describes
them.

"""


def document() -> str:
    """Return docs/reference/configuration.md."""
    safety = ", ".join(f"`{key}`" for key in SAFETY_KEYS)
    return "".join(
        (
            HEAD.format(safety=safety),
            NODE,
            _table(("key", "environment", "default", "allowed", "meaning"), _node_rows()),
            TOPIC,
            _table(("key", "default", "broker key", "allowed", "meaning"), _topic_rows()),
            BROKER,
            _table(("key", "default", "", "allowed", "meaning"), _broker_rows()),
            GROUP,
            _table(("key", "default", "broker keys", "allowed", "meaning"), _group_rows()),
            SPELLINGS,
            _table(("key", "sets"), ((_code(key), _code(ours)) for key, ours in OTHER_SPELLINGS.items())),
            WITHOUT_MEANING,
            _table(("purpose", "keys"), ((purpose, _codes(keys.split())) for purpose, keys in IGNORED.items())),
            NOT_SUPPORTED,
            _refused_table(REFUSED),
            NOT_SUPPORTED_FOR_TOPICS,
            _refused_table(REFUSED_FOR_TOPICS),
        )
    )


def _refused_table(refused: Iterable[RefusedKeys]) -> str:
    rows = ((_codes(keys.split()), _codes(harmless), reason) for keys, reason, harmless in refused)
    return _table(("keys", "accepted", "reason"), rows)


def _node_rows() -> Iterator[Sequence[str]]:
    patterns = _patterns()
    # The settings for TLS and logins come first in the struct, and last in the table.
    security = set(takewhile(lambda key: key != "node.id", definitions(NodeConfig)))
    for key, each in sorted(definitions(NodeConfig).items(), key=lambda item: item[0] in security):
        if key in NOT_KEYS:
            continue
        required = each.default is msgspec.NODEFAULT
        default = "**required**" if required else _code(each.default_text)
        allowed = patterns.get(key) or each.allowed
        yield _code(key), _code(environment_name(key)), default, allowed, each.documentation


def _patterns() -> dict[str, str]:
    """Return the allowed values of settings whose pattern lists words: ^(a|b)$."""
    info = msgspec.inspect.type_info(NodeConfig)
    assert isinstance(info, msgspec.inspect.StructType)
    found = {}
    for field in info.fields:
        kind = field.type.type if isinstance(field.type, msgspec.inspect.Metadata) else field.type
        if isinstance(kind, msgspec.inspect.StrType) and re.fullmatch(r"\^\([\w|,]+\)\$", kind.pattern or ""):
            words = str(kind.pattern)[2:-2].split("|")
            found[field.encode_name] = "one of " + ", ".join(map(_code, words))
    return found


def _allowed(text: str) -> str:
    """Show a choice of words as code, because a word may contain a comma."""
    words = text.removeprefix("one of ")
    return text if words == text else "one of " + ", ".join(map(_code, words.split(" or ")))


def _topic_rows() -> Iterator[Sequence[str]]:
    for key, each in sorted(TOPIC_KEYS.items()):
        yield (
            _code(key),
            _default(each),
            _code(TOPIC_SYNONYMS.get(key, "")),
            _allowed(each.allowed),
            each.documentation,
        )


def _broker_rows() -> Iterator[Sequence[str]]:
    synonyms = set(TOPIC_SYNONYMS.values())
    for key, each in sorted(BROKER_KEYS.items()):
        if key not in synonyms:
            scope = "*cluster*" if key in CLUSTER_ONLY_KEYS else ""
            yield _code(key), _default(each), scope, _allowed(each.allowed), each.documentation


def _group_rows() -> Iterator[Sequence[str]]:
    for key, each in sorted(GROUP_KEYS.items()):
        limits = ", ".join(map(_code, GROUP_LIMITS.get(key, ())))
        yield _code(key), _default(each), limits, _allowed(each.allowed), each.documentation


def _default(each: Definition) -> str:
    if each.key == DEFAULTS_KEY:
        return "[chosen once](#ottlas-and-kafkas-defaults)"
    own = OWN_DEFAULTS.get(TOPIC_SYNONYMS.get(each.key, each.key))
    return (
        _code(each.default_text) if own is None else f"{_code(own)}; with Kafka's defaults {_code(each.default_text)}"
    )


def _code(text: str) -> str:
    return f"`{text}`" if text else ""


def _codes(words: Iterable[str]) -> str:
    return ", ".join(map(_code, words))


def _table(columns: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    lines = [columns, ["---"] * len(columns), *rows]
    return "".join("| " + " | ".join(cell.replace("|", "\\|") for cell in row) + " |\n" for row in lines)


def kafka_page() -> str:
    """Return docs/reference/kafka-apis.md with its table of APIs updated."""
    text = KAFKA.read_text(encoding="utf-8")
    before, _, rest = text.partition(TABLE_BEGIN)
    after = rest.partition(TABLE_END)[2]
    rows = [
        (str(int(key)), ApiKey(key).name.title().replace("_", ""), f"{first} to {last}")
        for key, (first, last) in sorted(ADVERTISED.items())
    ]
    table = _table(["key", "request", "versions"], rows)
    return f"{before}{TABLE_BEGIN}\n\n{table}\n{TABLE_END}{after}"


def rights_page() -> str:
    """Return docs/reference/required-rights.md with an updated table. Requests with the same rights share a row."""
    before, _, rest = RIGHTS.read_text(encoding="utf-8").partition(RIGHTS_BEGIN)
    requests: dict[tuple[str, str], list[str]] = {}
    for name, (rights, note) in REQUIRED.items():
        needed = ", ".join(f"{kind.name.lower().replace('_', ' ')} {each.name}" for kind, each in rights.items())
        requests.setdefault((needed or "none", note), []).append(name)
    table = _table(["request", "rights", "notes"], [(", ".join(names), *row) for row, names in requests.items()])
    return f"{before}{RIGHTS_BEGIN}\n\n{table}\n{TABLE_END}{rest.partition(TABLE_END)[2]}"


def messaging_page() -> str:
    """Return docs/reference/messaging.md, which lists the calls and fields of MessagingService."""
    columns = {
        "service": ("call", "request → answer", "what it does"),
        "message": ("field", "type", "meaning"),
        "enum": ("value", "", "meaning"),
    }
    parts = [messages.HEAD]
    for kind, name, comment, rows in messages.things(messages.PROTO.read_text("utf-8")):
        parts.append(f"## {name}\n\n" + (f"{comment}\n\n" if comment else ""))
        parts.append(_table(columns[kind], rows) + "\n")
    return "".join(parts).rstrip("\n") + "\n"


PAGES: dict[Path, Callable[[], str]] = {
    TARGET: document,
    KAFKA: kafka_page,
    RIGHTS: rights_page,
    host_nodes.TARGET: host_nodes.page,
    limits.TARGET: limits.page,
    messages.TARGET: messaging_page,
    metrics.TARGET: metrics.page,
    openapi.TARGET: openapi.openapi_document,
    python_api.TARGET: python_api.page,
    scenarios.TARGET: scenarios.page,
    tour.TARGET: tour.tour_page,
}
"""Each generated page and its function, apart from the transcripts, which need a simulation."""

if __name__ == "__main__":
    for path, page in (PAGES | {transcripts.TARGET: transcripts.transcripts_page}).items():
        path.write_text(page(), encoding="utf-8")
        sys.stdout.write(f"wrote {path}\n")
