"""Creates and deletes topics, and adds partitions to them."""

from collections import Counter
from collections.abc import Callable, Sequence
from uuid import UUID

from ottla.cluster.event_loop.yield_budget import YieldBudget, clear_in_pieces, collect_in_pieces, map_in_pieces
from ottla.cluster.listeners.kafka.apis.config_entries import KAFKA_SOURCE
from ottla.cluster.listeners.kafka.request import Client
from ottla.cluster.services.admin import AdminService
from ottla.errors import ErrorCode, OttlaError, shortened
from ottla.kraft.metadata.errors import Refusal
from ottla.kraft.metadata.records import NIL_ID, ConfigResource, ResourceType
from ottla.kraft.metadata.replies import CreatedTopic, Reply, TopicsCreated, TopicsDeleted
from ottla.kraft.metadata.requests import CreatePartitions, CreateTopics, DeleteTopics, NewTopic
from ottla.wire.messages.create_partitions import (
    CreatePartitionsRequest,
    CreatePartitionsResponse,
    CreatePartitionsTopic,
    CreatePartitionsTopicResult,
)
from ottla.wire.messages.create_topics import (
    CreatableTopic,
    CreatableTopicConfigs,
    CreatableTopicResult,
    CreateTopicsRequest,
    CreateTopicsResponse,
)
from ottla.wire.messages.delete_topics import (
    DeletableTopicResult,
    DeleteTopicsRequest,
    DeleteTopicsResponse,
    DeleteTopicState,
)

DELETE_BY_ID = 6
QUOTA_ERROR_FROM = {CreateTopics: 6, DeleteTopics: 5, CreatePartitions: 3}
"""The first versions that know THROTTLING_QUOTA_EXCEEDED. Older ones are carried out and throttled (KIP-599)."""


class KafkaTopics:
    """Passes topic changes to the active controller, whichever broker received them."""

    def __init__(self, admin: AdminService) -> None:
        self._admin = admin

    async def _change(
        self, client: Client, change: CreateTopics | DeleteTopics | CreatePartitions, timeout_ms: int
    ) -> Reply:
        may_refuse = client.api_version >= QUOTA_ERROR_FROM[type(change)]
        return await self._admin.change(client.caller, change, max(timeout_ms, 1) / 1000, quota_may_refuse=may_refuse)

    async def create(self, client: Client, request: CreateTopicsRequest) -> CreateTopicsResponse:
        """Answer CreateTopics. As in Kafka, names that occur twice are refused; the other topics are created."""
        times = Counter(each.name for each in request.topics)
        wanted: list[CreatableTopic] = []
        refused: dict[str, CreatableTopicResult] = {}
        yield_budget = YieldBudget()
        for each in request.topics:
            await yield_budget.pause()
            found = _wrong(each)
            if times[each.name] > 1:
                found = ErrorCode.INVALID_REQUEST, f"the request names topic {each.name} twice"
            if found is None:
                wanted.append(each)
                continue
            code, message = found
            refused[each.name] = CreatableTopicResult(name=each.name, error_code=code, error_message=shortened(message))
        results = list(refused.values())
        if wanted:
            results += await self._create(client, wanted, request)
        return CreateTopicsResponse(topics=tuple(results))

    async def _create(
        self, client: Client, wanted: Sequence[CreatableTopic], request: CreateTopicsRequest
    ) -> list[CreatableTopicResult]:
        change = CreateTopics(
            topics=tuple(await map_in_pieces(wanted, _new_topic)), validate_only=request.validate_only
        )
        try:
            reply = await self._change(client, change, request.timeout_ms)
        except OttlaError as error:
            return [
                CreatableTopicResult(name=each.name, error_code=error.code, error_message=str(error)) for each in wanted
            ]
        assert isinstance(reply, TopicsCreated), reply
        return await map_in_pieces(reply.topics, lambda each: self._created(each, request.validate_only))

    def _created(self, found: CreatedTopic, validate_only: bool) -> CreatableTopicResult:
        if found.refusal is not None:
            return CreatableTopicResult(
                name=found.name, error_code=found.refusal.code, error_message=found.refusal.message
            )
        return CreatableTopicResult(
            name=found.name,
            topic_id=None if found.topic_id == NIL_ID else found.topic_id,
            num_partitions=found.partitions,
            replication_factor=found.replication_factor,
            # This must not be null: Java's client fails on it.
            configs=() if validate_only else self._configs(found.name),
        )

    def _configs(self, name: str) -> tuple[CreatableTopicConfigs, ...]:
        try:
            entries = self._admin.configs(ConfigResource(ResourceType.TOPIC, name))
        except OttlaError:
            # The topic has been deleted since, or this node does not know it yet.
            return ()
        return tuple(
            CreatableTopicConfigs(name=each.key, value=each.value, config_source=KAFKA_SOURCE[each.source])
            for each in entries
        )

    async def delete(self, client: Client, request: DeleteTopicsRequest) -> DeleteTopicsResponse:
        """Answer DeleteTopics, by name or by id."""
        states: Sequence[DeleteTopicState] = request.topics
        if client.api_version < DELETE_BY_ID:
            states = tuple(DeleteTopicState(name=name) for name in request.topic_names)
        yield_budget = YieldBudget()
        states, refused = await _ambiguous(states, yield_budget)
        names, results = await self._resolve(states, yield_budget)
        results += refused
        if names:
            results += await self._delete(client, names, request.timeout_ms)
        return DeleteTopicsResponse(responses=tuple(results))

    async def _resolve(
        self, states: Sequence[DeleteTopicState], yield_budget: YieldBudget
    ) -> tuple[list[str], list[DeletableTopicResult]]:
        image = self._admin.image
        names: list[str] = []
        unknown: list[DeletableTopicResult] = []
        for each in states:
            await yield_budget.pause()
            if each.name is not None:
                names.append(each.name)
                continue
            found = None if each.topic_id is None else image.topics_by_id.get(each.topic_id)
            if found is not None:
                names.append(found.name)
            else:
                unknown.append(
                    DeletableTopicResult(
                        topic_id=each.topic_id,
                        error_code=ErrorCode.UNKNOWN_TOPIC_ID,
                        error_message=f"no topic has the id {each.topic_id}",
                    )
                )
        return list(dict.fromkeys(names)), unknown

    async def _delete(self, client: Client, names: Sequence[str], timeout_ms: int) -> list[DeletableTopicResult]:
        ids = {name: found.topic_id for name, found in self._admin.image.topics_by_name.items()}
        try:
            reply = await self._change(client, DeleteTopics(names=tuple(names)), timeout_ms)
        except OttlaError as error:
            code, message = error.code, str(error)
            return await map_in_pieces(names, lambda name: _not_deleted(name, code, message, ids.get(name)))
        assert isinstance(reply, TopicsDeleted), reply
        deleted = list(reply.topics)
        del reply
        results = await collect_in_pieces(
            DeletableTopicResult(name=each.name, topic_id=each.topic_id)
            if each.refusal is None
            else _not_deleted(each.name, each.refusal.code, each.refusal.message, ids.get(each.name))
            for each in deleted
        )
        await clear_in_pieces(deleted)
        return list(results)

    async def create_partitions(self, client: Client, request: CreatePartitionsRequest) -> CreatePartitionsResponse:
        """Answer CreatePartitions. Each topic succeeds or fails separately."""
        results = []
        yield_budget = YieldBudget()
        for each in request.topics:
            await yield_budget.pause()
            refusal = await self._enlarge(client, each, request)
            results.append(
                CreatePartitionsTopicResult(
                    name=each.name,
                    error_code=ErrorCode.NONE if refusal is None else refusal.code,
                    error_message=None if refusal is None else refusal.message,
                )
            )
        return CreatePartitionsResponse(results=tuple(results))

    async def _enlarge(
        self, client: Client, wanted: CreatePartitionsTopic, request: CreatePartitionsRequest
    ) -> Refusal | None:
        change = CreatePartitions(
            topic=wanted.name,
            total_count=wanted.count,
            assignments=tuple(each.broker_ids for each in wanted.assignments or ()),
            validate_only=request.validate_only,
        )
        return await refusal_of(lambda: self._change(client, change, request.timeout_ms))


async def refusal_of(work: Callable[[], object]) -> Refusal | None:
    """Run a request. Return the reason if it is refused, and None otherwise."""
    try:
        await work()  # type: ignore[misc]
    except OttlaError as error:
        return Refusal.of(error)
    return None


def _not_deleted(name: str | None, code: int, message: str, topic_id: UUID | None) -> DeletableTopicResult:
    return DeletableTopicResult(name=name, topic_id=topic_id, error_code=code, error_message=message)


def _wrong(topic: CreatableTopic) -> tuple[ErrorCode, str] | None:
    """Check rules that only the Kafka protocol has. For the controller, 0 means the default."""
    name = topic.name
    if topic.num_partitions == 0:
        return ErrorCode.INVALID_PARTITIONS, f"topic {name} with 0 partitions; -1 is the default"
    if topic.replication_factor == 0:
        return (ErrorCode.INVALID_REPLICATION_FACTOR, f"topic {name} with 0 replicas; -1 is the default")
    null = next((each.name for each in topic.configs if each.value is None), None)
    if null is not None:
        return ErrorCode.INVALID_CONFIG, f"{null} of topic {name} is null"
    numbers = sorted(each.partition_index for each in topic.assignments)
    if numbers != list(range(len(numbers))):
        return (
            ErrorCode.INVALID_REPLICA_ASSIGNMENT,
            f"the partitions {numbers} of topic {name} are not consecutive from 0",
        )
    return None


async def _ambiguous(
    states: Sequence[DeleteTopicState], yield_budget: YieldBudget
) -> tuple[list[DeleteTopicState], list[DeletableTopicResult]]:
    """Split off the topics that are named twice, or by name and by id; they are refused."""
    names: Counter[str | None] = Counter(each.name for each in states if each.name is not None)
    ids: Counter[UUID | None] = Counter(each.topic_id for each in states if each.topic_id is not None)
    left: list[DeleteTopicState] = []
    refused: dict[object, DeletableTopicResult] = {}
    for each in states:
        await yield_budget.pause()
        both = each.name is not None and each.topic_id is not None
        if both or names[each.name] > 1 or ids[each.topic_id] > 1:
            message = f"topic {each.name or each.topic_id} is named twice, or by name and by id"
            refused[each.name or each.topic_id] = _not_deleted(
                each.name, ErrorCode.INVALID_REQUEST, message, each.topic_id
            )
        else:
            left.append(each)
    return left, list(refused.values())


def _new_topic(wanted: CreatableTopic) -> NewTopic:
    ordered = sorted(wanted.assignments, key=lambda each: each.partition_index)
    return NewTopic(
        name=wanted.name,
        partitions=wanted.num_partitions,
        replication_factor=wanted.replication_factor,
        assignments=tuple(each.broker_ids for each in ordered),
        configs={each.name: each.value for each in wanted.configs if each.value is not None},
    )
