"""Generates the reference of the Python SDK from its signatures and docstrings (part of `make docs`).

It parses the source instead of importing it. So the page is the same on every Python version, and needs none of the
optional dependencies.
"""

import ast
import re
import textwrap
from collections.abc import Iterator
from functools import cache
from pathlib import Path

ROOT = Path(__file__).parents[1]
TARGET = Path(__file__).parents[1] / "docs/reference/python.md"

HEAD = """\
# Python reference

`make docs` generates this page from the SDK's signatures and docstrings. Do not edit it; a test compares it with the
code. For an introduction, see [clients](../python/clients.md), [handlers](../python/handlers.md),
[integrations](../python/integrations.md) and [testing](../python/testing.md).

<!-- fmt:off -->

"""

SECTIONS = {
    "Clients": "Producer Transaction Delivery RecordMetadata Consumer ConsumerRecord TopicPartition OffsetAndMetadata "
    "OffsetSpec RebalanceListener State Change Table Admin ClientConfig",
    "Blocking clients": "sync.Producer sync.Transaction sync.Consumer sync.State sync.Table sync.Admin",
    "Apps and handlers": "App Router Message Depends Ack Acknowledgment Retry Exponential RetryTopics RetryLater "
    "DeadLetter Drop PartialFailure DeadLetters dead_letters.open_dead_letters.OpenDeadLetters",
    "Databases and schemas": "database.Database database.Inbox database.Outbox database.DeadLetterTable django.Inbox "
    "django.Outbox payloads.registry.SchemaRegistry",
    "Tests": "testing.Cluster testing.TestApp testing.AsyncTestApp testing.OttlaTestCase testing.OttlaContainer "
    "Embedded",
    "Errors": "OttlaError ClientError ClientConfigError NoBrokerError TlsError AuthenticationError BrokerError "
    "RecordTooLargeError ClaimCheckError DeliveryTimeoutError TransactionAbortedError ProducerFencedError "
    "UnknownCommitError UnknownOutcomeError UndeliveredError UnreadableRecordsError MisplacedKeyError BufferFullError "
    "KeysWouldMoveError "
    "ClosedError ForkedError NoOffsetError OpenTransactionError AppError ReplyError NoReplyError ErrorCode",
}
"""The classes of each section, by their names below `ottla`."""

MEMBERS = {
    "Producer": "__init__ start stop send send_and_wait flush partitions_for transaction",
    "Delivery": "done result exception",
    "Table": "__init__ start stop update watch refresh is_stale",
    "App": "__init__ listen every cron include send request run stop health report metrics",
    "Router": "",
    "Ack": "records every manual",
    "Acknowledgment": "ack nack is_settled",
    "Exponential": "__init__",
    "RetryTopics": "__init__",
    "RetryLater": "__init__",
    "PartialFailure": "__init__",
    "database.Database": "__init__ metadata create_tables close",
    "database.DeadLetterTable": "__init__ find",
    "payloads.registry.SchemaRegistry": "__init__ avro json protobuf",
}
"""Classes that also have members for Ottla's own use, and the members that are for users."""

MADE_BY_OTTLA = re.compile(r"sync\..*|Transaction|.*OpenDeadLetters|testing\.(Cluster|AsyncTestApp)|.*Error")
"""Classes whose constructor is not shown: users do not call it, or it repeats that of the asyncio client."""

GOOGLE_SECTION = re.compile(r"^(Args|Attributes|Raises|Returns|Yields):\n((?:    .*\n?)+)", re.MULTILINE)

Function = ast.FunctionDef | ast.AsyncFunctionDef


def names() -> list[str]:
    """Return the full names of all documented classes."""
    return [f"ottla.{name}" for section in SECTIONS.values() for name in section.split()]


def page() -> str:
    """Return docs/reference/python.md."""
    contents, parts = [], []
    for title, section in SECTIONS.items():
        links = (f"[`{name}`](#ottla{name.replace('.', '').lower()})" for name in section.split())
        contents.append(f"- **{title}:** {', '.join(links)}\n")
        parts += [f"## {title}", *(part for name in section.split() for part in _class(name) if part)]
    return HEAD + "".join(contents) + "\n" + "\n\n".join(parts) + "\n"


@cache
def _module(name: str) -> ast.Module:
    path = ROOT.joinpath(*name.split("."))
    return ast.parse((path / "__init__.py" if path.is_dir() else path.with_suffix(".py")).read_text("utf-8"))


def _find(module: str, name: str) -> tuple[str, ast.ClassDef] | None:
    """Follow the imports of a name to its class. Returns None for a class of another package."""
    for node in ast.walk(_module(module)):
        if isinstance(node, ast.ClassDef) and node.name == name:
            return module, node
        if isinstance(node, ast.ImportFrom) and node.module and node.module.startswith("ottla"):
            for alias in node.names:
                if (alias.asname or alias.name) == name:
                    return _find(node.module, alias.name)
    return None


def _members(module: str, node: ast.ClassDef) -> dict[str, tuple[ast.stmt, str]]:
    """Return the definition and the docstring of each member, including those that Ottla's base classes have."""
    members: dict[str, tuple[ast.stmt, str]] = {}
    for member, following in zip(node.body, [*node.body[1:], None], strict=True):
        match member, following:
            case ast.FunctionDef() | ast.AsyncFunctionDef(), _:
                # The last of several definitions is the implementation of overloads, or the setter of a property.
                if ast.get_docstring(member) or member.name not in members:
                    members[member.name] = member, ast.get_docstring(member) or ""
            case ast.AnnAssign(target=ast.Name(name)) | ast.Assign(targets=[ast.Name(name)]), _:
                is_text = isinstance(following, ast.Expr) and isinstance(following.value, ast.Constant)
                members[name] = member, " ".join(following.value.value.split()) if is_text else ""
    for base in node.bases:
        if found := _find(module, ast.unparse(base).partition("[")[0]):
            members |= {name: each for name, each in _members(*found).items() if name not in members}
    return members


def _class(name: str) -> Iterator[str]:
    module, _, short = f"ottla.{name}".rpartition(".")
    found = _find(module, short)
    assert found, f"{module} has no class {short}"
    members, node = _members(*found), found[1]
    if name in MEMBERS:
        members = {each: members[each] for each in MEMBERS[name].split()}
    constructor, _ = members.pop("__init__", (None, ""))
    members = {each: member for each, member in members.items() if _is_shown(name, each, *member)}

    yield f"### ottla.{name}"
    if name.endswith("Error"):
        yield f"A subclass of {' and '.join(f'`{ast.unparse(base)}`' for base in node.bases)}."
    elif isinstance(constructor, Function) and not MADE_BY_OTTLA.fullmatch(name):
        yield _signature(short, constructor)
    yield _markdown(ast.get_docstring(node) or "")
    if name == "Router":
        yield "It has `listen`, `every`, `cron` and `include`, like [`App`](#ottlaapp)."
    elif name.startswith("sync."):
        yield f"See [`ottla.{short}`](#ottla{short.lower()}) for the options and methods."
    yield "\n".join(_field(*member) for member in members.values() if not isinstance(member[0], Function))
    for each, (member, text) in members.items():
        if isinstance(member, Function):
            yield from (f"#### {short}.{each}", _signature(each, member), _markdown(text))


def _is_shown(owner: str, name: str, node: ast.stmt, text: str) -> bool:
    """Leave out what is internal, and what a class only repeats of another one."""
    if name.startswith("_") or text.startswith("Internal:"):
        return False
    if owner.startswith("sync."):
        return name == "close" and isinstance(node, Function)
    return not owner.endswith("Error") or owner == "OttlaError"


def _field(node: ast.stmt, text: str) -> str:
    return f"- `{ast.unparse(node)}`" + (f": {text}" if text else "")


def _signature(name: str, node: Function) -> str:
    returns = ast.unparse(node.returns) if node.returns and node.name != "__init__" else ""
    if any(ast.unparse(each).endswith("property") for each in node.decorator_list):
        return f"```python\n{name}: {returns}\n```"
    parameters = [each for each in _parameters(node.args) if each not in ("self", "cls")]
    prefix = "class" if node.name == "__init__" else "async def" if isinstance(node, ast.AsyncFunctionDef) else "def"
    end = f") -> {returns}" if returns else ")"
    line = f"{prefix} {name}({', '.join(parameters)}{end}"
    if len(line) > 100:
        line = f"{prefix} {name}(\n" + "".join(f"    {each},\n" for each in parameters) + end
    return f"```python\n{line}\n```"


def _parameters(arguments: ast.arguments) -> Iterator[str]:
    positional = [*arguments.posonlyargs, *arguments.args]
    defaults = [None] * (len(positional) - len(arguments.defaults)) + arguments.defaults
    yield from map(_parameter, positional, defaults, strict=True)
    if arguments.vararg or arguments.kwonlyargs:
        yield "*" + (ast.unparse(arguments.vararg) if arguments.vararg else "")
    yield from map(_parameter, arguments.kwonlyargs, arguments.kw_defaults, strict=True)
    if arguments.kwarg:
        yield f"**{ast.unparse(arguments.kwarg)}"


def _parameter(argument: ast.arg, default: ast.expr | None) -> str:
    return ast.unparse(argument) + (f" = {ast.unparse(default)}" if default else "")


def _markdown(docstring: str) -> str:
    """Turn the sections of a docstring in Google's style into lists."""
    return GOOGLE_SECTION.sub(_section, docstring).strip()


def _section(found: re.Match[str]) -> str:
    title, body = found[1], textwrap.dedent(found[2])
    if title in ("Returns", "Yields"):
        return f"{title}: {' '.join(body.split())}\n"
    entries = (" ".join(entry.split()).partition(": ") for entry in re.split(r"\n(?=\S)", body))
    return ("" if title == "Args" else f"{title}:\n\n") + "".join(f"- `{key}`: {text}\n" for key, _, text in entries)
