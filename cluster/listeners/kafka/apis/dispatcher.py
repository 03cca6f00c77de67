"""Finds the handler of each request."""

from collections.abc import Callable, Mapping, Sequence
from functools import partial

from ottla.cluster.client_traffic import ClientTraffic
from ottla.cluster.event_loop.yield_budget import clear_in_pieces
from ottla.cluster.limits.quota_buckets import throttle_ms
from ottla.cluster.listeners.kafka.apis.fetch import KafkaFetch
from ottla.cluster.listeners.kafka.apis.groups import KafkaGroups
from ottla.cluster.listeners.kafka.apis.produce import KafkaProduce
from ottla.cluster.listeners.kafka.features import features
from ottla.cluster.listeners.kafka.idle_polls import PollRequest
from ottla.cluster.listeners.kafka.request import (
    MAX_BYTES_PER_STEP,
    Client,
    ClientSoftware,
    KafkaApi,
    encode_response,
    long_lists,
    read,
    serve,
)
from ottla.errors import ErrorCode
from ottla.kraft.metadata.client_quotas import CONSUMER_BYTE_RATE, CONTROLLER_MUTATION_RATE
from ottla.kraft.metadata_cache import Metadata
from ottla.records.buffer import Buffer
from ottla.wire.api_keys import ApiKey
from ottla.wire.api_versions import ADVERTISED, MESSAGES
from ottla.wire.codec import decode
from ottla.wire.errors import UnsupportedVersionError
from ottla.wire.headers import RequestHeader, decode_request_header, key_and_version, response_header
from ottla.wire.messages.api_versions import ApiVersion, ApiVersionsRequest, ApiVersionsResponse
from ottla.wire.messages.fetch import FetchRequest
from ottla.wire.produce import FLEXIBLE as PRODUCE_FLEXIBLE
from ottla.wire.schema import Request, Response

_SUPPORTED_VERSIONS = dict(MESSAGES)
MUTATIONS = (ApiKey.CREATE_TOPICS, ApiKey.DELETE_TOPICS, ApiKey.CREATE_PARTITIONS)


class ApiDispatcher:
    """Decodes requests and passes them to their handlers.

    `apis` has the handlers for everything but Produce, Fetch and ApiVersions. `groups` is notified of closed
    connections.
    """

    def __init__(
        self,
        produce: KafkaProduce,
        fetch: KafkaFetch,
        apis: Mapping[int, KafkaApi],
        metadata: Metadata,
        groups: KafkaGroups,
        lease_expired_s: Callable[[], float],
        clients: ClientTraffic,
    ) -> None:
        self.clients = clients
        self.lease_expired_s = lease_expired_s
        self.connection_lost = groups.connection_lost
        self._metadata = metadata
        self.produce = produce
        self._fetch = fetch
        self.idle_polls = fetch.idle_polls
        self._quotas = fetch.quotas
        self._apis = apis
        self._flexible = {key: entry.request.FLEXIBLE for key, entry in apis.items()}
        self._flexible[ApiKey.PRODUCE] = PRODUCE_FLEXIBLE
        self._flexible[ApiKey.FETCH] = FetchRequest.FLEXIBLE
        self._flexible[ApiKey.API_VERSIONS] = ApiVersionsRequest.FLEXIBLE

    def header(self, frame: memoryview) -> RequestHeader:
        """Decode a request's header. Raises WireError, UnsupportedVersionError.

        An ApiVersions request of an unknown version is accepted, so that its response can report the known versions
        (KIP-511).
        """
        key, version = key_and_version(frame)
        flexible = self._flexible.get(key)
        if flexible is None:
            raise UnsupportedVersionError(f"a request with the API key {key}")
        first, last = _SUPPORTED_VERSIONS[key]
        known = first <= version <= last
        if not known and key != ApiKey.API_VERSIONS:
            raise UnsupportedVersionError(
                f"{ApiKey(key).name} version {version} is not supported; use version {first} to {last}"
            )
        return decode_request_header(frame, flexible=known and version >= flexible)

    async def serve(
        self, client: Client, header: RequestHeader, frame: memoryview, mute: Callable[[float], None]
    ) -> Sequence[Buffer]:
        """Return the response to any request but Produce and ApiVersions, in pieces.

        `mute` is called with the seconds for which the connection must be throttled. Raises WireError.
        """
        if header.api_key == ApiKey.FETCH:
            request = await read(FetchRequest, header, frame)
            flexible = header.api_version >= FetchRequest.FLEXIBLE
            head = response_header(ApiKey.FETCH, header.correlation_id, flexible=flexible)
            poll = PollRequest(frame, header.body_at)
            work = self._fetch.answer(client, request, mute, poll)
            pieces = await (work if self._quotas.is_empty else self._quotas.timed(client.caller, work))
            if len(frame) > MAX_BYTES_PER_STEP:
                lists = [*long_lists(request)]
                del request
                await clear_in_pieces(*lists)
            return [head, *pieces]
        api = self._apis[header.api_key]
        if self._quotas.is_empty:
            return [await serve(api, client, header, frame)]
        throttled = KafkaApi(api.request, partial(self._answer_throttled, api, mute))
        return [await self._quotas.timed(client.caller, serve(throttled, client, header, frame))]

    async def _answer_throttled(
        self, api: KafkaApi, mute: Callable[[float], None], client: Client, request: Request
    ) -> Response:
        """Return the handler's response, and throttle a client that has used too much time, partitions or bytes."""
        response = await api.answer(client, request)
        throttle_s = self._quotas.request_throttle_s(client.caller)
        if request.API_KEY in MUTATIONS:
            throttle_s = max(throttle_s, self._quotas.throttle_s(client.caller, CONTROLLER_MUTATION_RATE))
        elif request.API_KEY == ApiKey.SHARE_FETCH:
            throttle_s = max(throttle_s, self._quotas.throttle_s(client.caller, CONSUMER_BYTE_RATE))
        if throttle_s:
            mute(throttle_s)
            if hasattr(response, "throttle_time_ms"):
                response.throttle_time_ms = throttle_ms(throttle_s)
        return response

    def api_versions(self, header: RequestHeader, frame: memoryview) -> tuple[Sequence[Buffer], ClientSoftware]:
        """Return the response, and the client's software name and version. Raises WireError."""
        first, last = _SUPPORTED_VERSIONS[ApiKey.API_VERSIONS]
        known = first <= header.api_version <= last
        software = ClientSoftware("", "")
        if known:
            flexible = header.api_version >= ApiVersionsRequest.FLEXIBLE
            request = decode(ApiVersionsRequest, header.api_version, flexible, frame[header.body_at :])
            software = ClientSoftware(request.client_software_name, request.client_software_version)
        keys = ADVERTISED if known else {ApiKey.API_VERSIONS: (first, last)}
        levels = features(self._metadata.image, header.api_version)
        response = ApiVersionsResponse(
            supported_features=levels.supported,
            finalized_features_epoch=levels.epoch,
            finalized_features=levels.finalized,
            error_code=ErrorCode.NONE if known else ErrorCode.UNSUPPORTED_VERSION,
            api_keys=tuple(
                ApiVersion(api_key=key, min_version=low, max_version=high)
                for key, (low, high) in sorted(keys.items())
                if key in self._flexible
            ),
        )
        # A client with an unknown version can read a response of version 0.
        response_format = header if known else header._replace(api_version=0)
        return [encode_response(response, response_format)], software
