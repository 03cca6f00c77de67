"""The quota options of `kafka-configs`: clients, users and IP addresses."""

from collections.abc import Mapping, Sequence
from decimal import Decimal
from itertools import zip_longest

from ottla.cli import exits
from ottla.cli.kafka.entities import CLIENTS, IPS, USERS, Entities
from ottla.cli.terminal import as_line, echo
from ottla.client.admin import Admin
from ottla.v1 import admin_pb2 as pb

KINDS = {USERS: "user", CLIENTS: "client-id", IPS: "ip"}
# In Kafka's order.
SHOWN = {"user": "user-principal", "client-id": "client-id", "ip": "ip"}
# Java formats larger doubles with an exponent.
_EXPONENT_FROM = 10_000_000


async def describe(admin: Admin, selection: Entities) -> None:
    """Print one line for each entity that has quotas, as Kafka does."""
    names: dict[str, str | None] = {}
    any_of = []
    for kind, name in zip_longest(selection.kinds, selection.names):
        if name is None:
            any_of.append(KINDS[kind])
        else:
            names[KINDS[kind]] = name or None
    for line in sorted(map(line_of, await admin.client_quotas(names, any_of=any_of, strict=True))):
        echo(as_line(line))


async def alter(admin: Admin, selection: Entities, added: Mapping[str, str], deleted: Sequence[str]) -> None:
    """Change quotas."""
    rates = {}
    for key, text in added.items():
        try:
            rates[key] = float(text)
        except ValueError:
            exits.fail(f"Cannot parse quota configuration value for {key}: {text}")
    entity = {KINDS[kind]: name or None for kind, name in zip(selection.kinds, selection.names, strict=True)}
    if deleted:
        quotas = await admin.client_quotas(entity, strict=True)
        unknown = [key for key in deleted if not quotas or key not in quotas[0].rates]
        if unknown:
            exits.fail(f"Invalid config(s): {','.join(unknown)}")
    await admin.alter_client_quotas(entity, set_=rates, unset=deleted)
    echo(selection.completed)


def line_of(quota: pb.ClientQuota) -> str:
    """Format an entity and its quotas as Kafka does."""
    parts = {part.kind: part.name if part.HasField("name") else None for part in quota.entity}
    who = ", ".join(
        f"the default {word}" if parts[kind] is None else f"{word} '{parts[kind]}'"
        for kind, word in SHOWN.items()
        if kind in parts
    )
    rates = ", ".join(f"{key}={java_double(quota.rates[key])}" for key in sorted(quota.rates))
    return f"Quota configs for {who} are {rates}"


def java_double(value: float) -> str:
    """Format a number of at least 0.001 as Java does, because scripts parse it."""
    if value < _EXPONENT_FROM:
        return repr(value)
    digits = "".join(map(str, Decimal(repr(value)).normalize().as_tuple().digits))
    return f"{digits[0]}.{digits[1:] or '0'}E{Decimal(repr(value)).adjusted()}"
