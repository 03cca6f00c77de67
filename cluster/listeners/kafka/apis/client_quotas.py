"""DescribeClientQuotas and AlterClientQuotas (KIP-546)."""

from ottla.cluster.event_loop.yield_budget import clear_in_pieces, map_in_pieces
from ottla.cluster.listeners.kafka.request import Client, error_fields
from ottla.cluster.services.client_quotas import KINDS, ClientQuotaService, QuotaFilter
from ottla.errors import OttlaError
from ottla.kraft.metadata.errors import Refusal
from ottla.kraft.metadata.records import QuotaPart
from ottla.kraft.metadata.requests import QuotaAlteration
from ottla.wire.messages import alter_client_quotas as alter
from ottla.wire.messages import describe_client_quotas as describe

ALTER_TIMEOUT_S = 15.0


class KafkaQuotas:
    """Translates quota requests of the Kafka protocol for the service."""

    def __init__(self, quotas: ClientQuotaService) -> None:
        self._quotas = quotas

    async def describe(
        self, _client: Client, request: describe.DescribeClientQuotasRequest
    ) -> describe.DescribeClientQuotasResponse:
        """Answer DescribeClientQuotas."""
        components = (
            QuotaFilter(component.entity_type, component.match_type, component.match)
            for component in request.components
        )
        try:
            quotas = self._quotas.describe(components, strict=request.strict)
        except OttlaError as error:
            return describe.DescribeClientQuotasResponse(error_code=error.code, error_message=str(error), entries=None)
        return describe.DescribeClientQuotasResponse(
            entries=tuple(
                describe.EntryData(
                    entity=tuple(describe.EntityData(entity_type=part.kind, entity_name=part.name) for part in entity),
                    values=tuple(describe.ValueData(key=key, value=value) for key, value in rates.items()),
                )
                for entity, rates in quotas.items()
            )
        )

    async def alter(self, client: Client, request: alter.AlterClientQuotasRequest) -> alter.AlterClientQuotasResponse:
        """Answer AlterClientQuotas."""
        outcomes: list[Refusal | None]
        alterations = await map_in_pieces(request.entries, _alteration)
        try:
            outcomes = await self._quotas.alter(
                client.caller, alterations, validate_only=request.validate_only, time_left_s=ALTER_TIMEOUT_S
            )
        except OttlaError as error:
            outcomes = [Refusal.of(error)] * len(request.entries)
        await clear_in_pieces(alterations)
        return alter.AlterClientQuotasResponse(
            entries=tuple(await map_in_pieces(zip(request.entries, outcomes, strict=True), _altered))
        )


def _alteration(entry: alter.EntryData) -> QuotaAlteration:
    return QuotaAlteration(
        # One part too many already makes the entity invalid, so the rest is ignored.
        entity=tuple(QuotaPart(part.entity_type, part.entity_name) for part in entry.entity[: len(KINDS) + 1]),
        ops=tuple((op.key, None if op.remove else op.value) for op in entry.ops),
    )


def _altered(outcome: tuple[alter.EntryData, Refusal | None]) -> alter.ResponseEntryData:
    entry, refusal = outcome
    return alter.ResponseEntryData(
        **error_fields(refusal),
        entity=tuple(
            alter.ResponseEntityData(entity_type=part.entity_type, entity_name=part.entity_name)
            for part in entry.entity
        ),
    )
