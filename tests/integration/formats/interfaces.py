"""Lists the names that users' programs and scripts depend on.

`python -m tests.integration.formats.interfaces VERSION` records those of a release, in place of the last.
"""

import inspect
import json
import re
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import typer.main

import ottla
from ottla.app.lifecycle.health import Health
from ottla.app.monitoring.metrics import AppReport
from ottla.app.monitoring.metrics_text import metrics_text
from ottla.cli.main.program import app
from ottla.cluster.metrics.kafka_names import CONFLUENT, STRIMZI
from ottla.cluster.settings.node_config import RETIRED_KEYS, known_keys
from ottla.v1 import admin_pb2, common_pb2, groups_pb2, log_pb2, messaging_pb2
from ottla.wire.api_versions import MESSAGES
from tests.support.metrics import facts, text

FOLDER = Path(__file__).parent


def _kafka() -> Iterator[str]:
    for key, (oldest, newest) in MESSAGES.items():
        yield from (f"{int(key)} v{version}" for version in range(oldest, newest + 1))


def _grpc() -> Iterator[str]:
    for module in (admin_pb2, common_pb2, groups_pb2, log_pb2, messaging_pb2):
        file: Any = module.DESCRIPTOR
        for service in file.services_by_name.values():
            yield from (f"{call.full_name} {call.input_type.name} {call.output_type.name}" for call in service.methods)
        for message in file.message_types_by_name.values():
            yield from (f"{field.full_name} {field.number} {field.type} {field.json_name}" for field in message.fields)
        for enum in file.enum_types_by_name.values():
            yield from (f"{enum.name}.{value.name} {value.number}" for value in enum.values)


def _sdk() -> Iterator[str]:
    for name in ottla.__all__:
        yield name
        kind = getattr(ottla, name)
        for method_name, method in inspect.getmembers(kind, inspect.isfunction) if inspect.isclass(kind) else ():
            if method.__module__.startswith("ottla") and (method_name == "__init__" or method_name[0] != "_"):
                yield from (f"{name}.{method_name}({parameter})" for parameter in inspect.signature(method).parameters)


def _commands(command: Any = None, words: str = "ottla") -> Iterator[str]:
    command = command or typer.main.get_command(app)
    yield words
    yield from (f"{words} {option}" for parameter in command.params for option in parameter.opts if option[0] == "-")
    for name, child in getattr(command, "commands", {}).items():
        yield from _commands(child, f"{words} {name}")


def _metrics() -> list[str]:
    pages = [text(facts(is_controller=True), spelling) for spelling in (STRIMZI, CONFLUENT)]
    pages.append(metrics_text(AppReport(Health(live=True, ready=True, reason=""))))
    return re.findall(r"^# TYPE (.+)", "\n".join(pages), re.MULTILINE)


INTERFACES: dict[str, Callable[[], Any]] = {
    "kafka": _kafka,
    "grpc": _grpc,
    "sdk": _sdk,
    "commands": _commands,
    "settings": lambda: sorted([*known_keys(), *RETIRED_KEYS]),
    "metrics": _metrics,
}

if __name__ == "__main__":
    names = {interface: sorted(set(list_names())) for interface, list_names in INTERFACES.items()}
    for earlier in FOLDER.glob("*.interfaces.json"):
        earlier.unlink()
    (FOLDER / f"{sys.argv[1]}.interfaces.json").write_text(json.dumps(names, indent=0) + "\n", "utf-8")
