"""Creates and deletes topics, and adds partitions to them."""

from collections import Counter
from collections.abc import Sequence
from uuid import UUID

from ottla.cluster.event_loop.yield_budget import YieldBudget, clear_in_pieces, collect_in_pieces, map_in_pieces
from ottla.cluster.listeners.kafka.apis.config_entries import KAFKA_SOURCE
from ottla.cluster.listeners.kafka.request import Client, error_fields
from ottla.cluster.services.admin import AdminService
from ottla.errors import ErrorCode, OttlaError, shortened
from ottla.kraft.metadata.errors import InvalidConfigError
from ottla.kraft.metadata.records import NIL_ID
from ottla.kraft.metadata.replies import CreatedTopic, Reply, TopicsCreated, TopicsDeleted
from ottla.kraft.metadata.requests import CreatePartitions, CreateTopics, DeleteTopics, NewTopic
from ottla.wire.messages.create_partitions import (
    CreatePartitionsRequest,
    CreatePartitionsResponse,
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
        counts = Counter(topic.name for topic in request.topics)
        accepted: list[CreatableTopic] = []
        refused: dict[str, CreatableTopicResult] = {}
        yield_budget = YieldBudget()
        for topic in request.topics:
            await yield_budget.pause()
            problem = _validation_error(topic)
            if counts[topic.name] > 1:
                problem = ErrorCode.INVALID_REQUEST, f"the request names topic {topic.name} twice"
            if problem is None:
                accepted.append(topic)
                continue
            code, message = problem
            refused[topic.name] = CreatableTopicResult(
                name=topic.name, error_code=code, error_message=shortened(message)
            )
        results = list(refused.values())
        if accepted:
            results += await self._create(client, accepted, request)
        return CreateTopicsResponse(topics=tuple(results))

    async def _create(
        self, client: Client, topics: Sequence[CreatableTopic], request: CreateTopicsRequest
    ) -> list[CreatableTopicResult]:
        change = CreateTopics(
            topics=tuple(await map_in_pieces(topics, _new_topic)), validate_only=request.validate_only
        )
        try:
            reply = await self._change(client, change, request.timeout_ms)
        except OttlaError as error:
            return [CreatableTopicResult(name=topic.name, **error_fields(error)) for topic in topics]
        assert isinstance(reply, TopicsCreated), reply
        outcomes = zip(change.topics, reply.topics, strict=True)
        return list(await collect_in_pieces(self._created(new, topic) for new, topic in outcomes))

    def _created(self, new: NewTopic, topic: CreatedTopic) -> CreatableTopicResult:
        if topic.refusal is not None:
            return CreatableTopicResult(name=topic.name, **error_fields(topic.refusal))
        return CreatableTopicResult(
            name=topic.name,
            topic_id=None if topic.topic_id == NIL_ID else topic.topic_id,
            num_partitions=topic.partitions,
            replication_factor=topic.replication_factor,
            # This must not be null: Java's client fails on it.
            configs=self._configs(new),
        )

    def _configs(self, new: NewTopic) -> tuple[CreatableTopicConfigs, ...]:
        try:
            entries = self._admin.new_topic_configs(new)
        except InvalidConfigError:
            # The controller runs another release, and has accepted a setting that this node refuses.
            return ()
        return tuple(
            CreatableTopicConfigs(name=entry.key, value=entry.value, config_source=KAFKA_SOURCE[entry.source])
            for entry in entries
        )

    async def delete(self, client: Client, request: DeleteTopicsRequest) -> DeleteTopicsResponse:
        """Answer DeleteTopics, by name or by id."""
        states: Sequence[DeleteTopicState] = request.topics
        if client.api_version < DELETE_BY_ID:
            states = tuple(DeleteTopicState(name=name) for name in request.topic_names)
        yield_budget = YieldBudget()
        states, refused = await _split_ambiguous(states, yield_budget)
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
        for state in states:
            await yield_budget.pause()
            if state.name is not None:
                names.append(state.name)
                continue
            topic = None if state.topic_id is None else image.topics_by_id.get(state.topic_id)
            if topic is not None:
                names.append(topic.name)
            else:
                unknown.append(
                    DeletableTopicResult(
                        topic_id=state.topic_id,
                        error_code=ErrorCode.UNKNOWN_TOPIC_ID,
                        error_message=f"no topic has the id {state.topic_id}",
                    )
                )
        return list(dict.fromkeys(names)), unknown

    async def _delete(self, client: Client, names: Sequence[str], timeout_ms: int) -> list[DeletableTopicResult]:
        ids = {name: topic.topic_id for name, topic in self._admin.image.topics_by_name.items()}
        try:
            reply = await self._change(client, DeleteTopics(names=tuple(names)), timeout_ms)
        except OttlaError as error:
            code, message = error.code, str(error)
            return await map_in_pieces(names, lambda name: _not_deleted(name, code, message, ids.get(name)))
        assert isinstance(reply, TopicsDeleted), reply
        deleted = list(reply.topics)
        del reply
        results = await collect_in_pieces(
            DeletableTopicResult(name=topic.name, topic_id=topic.topic_id)
            if topic.refusal is None
            else _not_deleted(topic.name, topic.refusal.code, topic.refusal.message, ids.get(topic.name))
            for topic in deleted
        )
        await clear_in_pieces(deleted)
        return list(results)

    async def create_partitions(self, client: Client, request: CreatePartitionsRequest) -> CreatePartitionsResponse:
        """Answer CreatePartitions. Each topic succeeds or fails separately."""
        results = []
        yield_budget = YieldBudget()
        for topic in request.topics:
            await yield_budget.pause()
            change = CreatePartitions(
                topic=topic.name,
                total_count=topic.count,
                assignments=tuple(assignment.broker_ids for assignment in topic.assignments or ()),
                validate_only=request.validate_only,
            )
            try:
                await self._change(client, change, request.timeout_ms)
                results.append(CreatePartitionsTopicResult(name=topic.name))
            except OttlaError as error:
                results.append(CreatePartitionsTopicResult(name=topic.name, **error_fields(error)))
        return CreatePartitionsResponse(results=tuple(results))


def _not_deleted(name: str | None, code: int, message: str, topic_id: UUID | None) -> DeletableTopicResult:
    return DeletableTopicResult(name=name, topic_id=topic_id, error_code=code, error_message=message)


def _validation_error(topic: CreatableTopic) -> tuple[ErrorCode, str] | None:
    """Check rules that only the Kafka protocol has. For the controller, 0 means the default."""
    name = topic.name
    if topic.num_partitions == 0:
        return ErrorCode.INVALID_PARTITIONS, f"topic {name} with 0 partitions; -1 is the default"
    if topic.replication_factor == 0:
        return (ErrorCode.INVALID_REPLICATION_FACTOR, f"topic {name} with 0 replicas; -1 is the default")
    null = next((config.name for config in topic.configs if config.value is None), None)
    if null is not None:
        return ErrorCode.INVALID_CONFIG, f"{null} of topic {name} is null"
    numbers = sorted(assignment.partition_index for assignment in topic.assignments)
    if numbers != list(range(len(numbers))):
        return (
            ErrorCode.INVALID_REPLICA_ASSIGNMENT,
            f"the partitions {numbers} of topic {name} are not consecutive from 0",
        )
    return None


async def _split_ambiguous(
    states: Sequence[DeleteTopicState], yield_budget: YieldBudget
) -> tuple[list[DeleteTopicState], list[DeletableTopicResult]]:
    """Split off the topics that are named twice, or by name and by id; they are refused."""
    names: Counter[str | None] = Counter(state.name for state in states if state.name is not None)
    ids: Counter[UUID | None] = Counter(state.topic_id for state in states if state.topic_id is not None)
    accepted: list[DeleteTopicState] = []
    refused: dict[object, DeletableTopicResult] = {}
    for state in states:
        await yield_budget.pause()
        both = state.name is not None and state.topic_id is not None
        if both or names[state.name] > 1 or ids[state.topic_id] > 1:
            message = f"topic {state.name or state.topic_id} is named twice, or by name and by id"
            refused[state.name or state.topic_id] = _not_deleted(
                state.name, ErrorCode.INVALID_REQUEST, message, state.topic_id
            )
        else:
            accepted.append(state)
    return accepted, list(refused.values())


def _new_topic(topic: CreatableTopic) -> NewTopic:
    ordered = sorted(topic.assignments, key=lambda assignment: assignment.partition_index)
    return NewTopic(
        name=topic.name,
        partitions=topic.num_partitions,
        replication_factor=topic.replication_factor,
        assignments=tuple(assignment.broker_ids for assignment in ordered),
        configs={config.name: config.value for config in topic.configs if config.value is not None},
    )
