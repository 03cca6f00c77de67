"""Sets and removes client quotas in the metadata log (KIP-546), and finds the quota of a client. Pure.

An entity is a user, a client id, a client id of a user, or an IP address (KIP-612). Each part is a name, or None for
all that have no quota of their own.
"""

import ipaddress
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from ottla.kraft.metadata.draft import ControllerResult, Draft
from ottla.kraft.metadata.errors import InvalidRequestError, MetadataError, Refusal
from ottla.kraft.metadata.records import ClientQuota, QuotaEntity, QuotaPart
from ottla.kraft.metadata.replies import AlteredQuota, ClientQuotasAltered
from ottla.kraft.metadata.requests import AlterClientQuotas, QuotaAlteration

USER, CLIENT_ID, IP = "user", "client-id", "ip"
PRODUCER_BYTE_RATE, CONSUMER_BYTE_RATE = "producer_byte_rate", "consumer_byte_rate"
REQUEST_PERCENTAGE, CONTROLLER_MUTATION_RATE = "request_percentage", "controller_mutation_rate"
CONNECTION_CREATION_RATE = "connection_creation_rate"
CLIENT_QUOTA_KEYS = (PRODUCER_BYTE_RATE, CONSUMER_BYTE_RATE, REQUEST_PERCENTAGE, CONTROLLER_MUTATION_RATE)
IP_QUOTA_KEYS = (CONNECTION_CREATION_RATE,)
FRACTION_MIN = 0.001
"""The smallest value of the quotas that need not be whole numbers."""
RATE_MAX = 2**53
"""The largest rate that a float represents exactly."""


class Quota(NamedTuple):
    """The limit of a group of clients."""

    rate: float
    """Bytes or partitions per second, or a percentage."""
    user: str
    """With `client_id`, it names the clients that share the limit; "" means all of them."""
    client_id: str


def entity(parts: Mapping[str, str | None]) -> QuotaEntity:
    """Return an entity in its canonical order."""
    return tuple(QuotaPart(kind, parts[kind]) for kind in sorted(parts))


def canonical_address(host: str) -> str | None:
    """Return the one spelling of an IP address under which its quota is stored. None: it is not an address."""
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        return None
    return str(getattr(address, "ipv4_mapped", None) or address)


def quota_of(quotas: Mapping[QuotaEntity, Mapping[str, float]], user: str, client_id: str, key: str) -> Quota | None:
    """Return the quota of a client in Kafka's order of precedence: the client id of the user, then the user, then the
    client id; each by name before its default. None: there is no quota.
    """
    for candidate, by_user, by_client in _candidates(user, client_id):
        rate = quotas.get(candidate, {}).get(key)
        if rate is not None:
            return Quota(rate, user if by_user else "", client_id if by_client else "")
    return None


def _candidates(user: str, client_id: str) -> Iterator[tuple[QuotaEntity, bool, bool]]:
    for user_name in (user, None):
        for client in (client_id, None):
            yield (QuotaPart(CLIENT_ID, client), QuotaPart(USER, user_name)), True, True
        yield (QuotaPart(USER, user_name),), True, False
    for client in (client_id, None):
        yield (QuotaPart(CLIENT_ID, client),), False, True


def alter_client_quotas(draft: Draft, request: AlterClientQuotas) -> ControllerResult:
    """Set and remove quotas; each entity succeeds or fails by itself. With validate_only nothing is changed."""
    altered = []
    for alteration in request.alterations:
        try:
            _alter(draft, alteration)
            altered.append(AlteredQuota())
        except MetadataError as error:
            altered.append(AlteredQuota(refusal=Refusal.of(error)))
    reply = ClientQuotasAltered(entries=tuple(altered))
    return ControllerResult([], reply) if request.validate_only else draft.result(reply)


def _alter(draft: Draft, alteration: QuotaAlteration) -> None:
    check_entity(alteration.entity)
    keys = [key for key, _ in alteration.ops]
    if len(set(keys)) < len(keys):
        raise InvalidRequestError(f"a quota of {shown(alteration.entity)} is given twice in one request")
    for key, rate in alteration.ops:
        check_rate(alteration.entity, key, rate)
    old = draft.delta.quotas(alteration.entity)
    for key, rate in alteration.ops:
        if old.get(key) != rate:
            draft.emit(ClientQuota(entity=alteration.entity, key=key, rate=rate))


def check_entity(quota_entity: QuotaEntity) -> None:
    """Raise InvalidRequestError if an entity cannot have quotas."""
    kinds = [part.kind for part in quota_entity]
    if kinds not in ([USER], [CLIENT_ID], [CLIENT_ID, USER], [IP]):
        raise InvalidRequestError(
            f"{shown(quota_entity)} is not a valid entity: a quota belongs to a user, a client-id, both, or an ip"
        )
    if any(part.name == "" for part in quota_entity):
        raise InvalidRequestError("an entity has an empty name; use null for the default quota")
    host = quota_entity[0].name
    if kinds == [IP] and host is not None and (address := canonical_address(host)) != host:
        advice = f"write it as {address}" if address else "give one IP address, not a name or a network"
        raise InvalidRequestError(f"{host!r} is not a valid ip: {advice}")


def check_rate(owner: QuotaEntity, key: str, rate: float | None) -> None:
    """Raise InvalidRequestError if a valid entity cannot have this quota. None removes it."""
    known = IP_QUOTA_KEYS if owner[0].kind == IP else CLIENT_QUOTA_KEYS
    if key not in known:
        raise InvalidRequestError(f"unknown quota {key!r} for {shown(owner)}: supported are {', '.join(known)}")
    if key in (REQUEST_PERCENTAGE, CONTROLLER_MUTATION_RATE):
        if rate is not None and not FRACTION_MIN <= rate <= RATE_MAX:
            raise InvalidRequestError(f"{key}={rate}: must be a number of at least {FRACTION_MIN}, up to {RATE_MAX}")
    elif rate is not None and not (1 <= rate <= RATE_MAX and rate == int(rate)):
        unit = "connections" if key == CONNECTION_CREATION_RATE else "bytes"
        raise InvalidRequestError(
            f"{key}={rate}: must be a whole number of {unit} per second, at least 1, up to {RATE_MAX}"
        )


def shown(quota_entity: QuotaEntity) -> str:
    """Return the text of an entity for messages."""
    return " ".join(f"{part.kind} {part.name or '<default>'}" for part in quota_entity) or "an empty entity"
