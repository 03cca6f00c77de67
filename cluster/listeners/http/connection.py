"""One HTTP/1.1 connection: reads requests and writes responses, with limits for all that the client controls."""

import asyncio
from contextlib import suppress
from http import HTTPStatus

import h11

from ottla.cluster.limits.body_budget import BodyBudget
from ottla.cluster.limits.send_budget import Reservation, SendBudget, UnreadResponsesError
from ottla.cluster.listeners.http.connect_errors import refused
from ottla.cluster.listeners.http.peer import READ_BYTES, HttpPeer, HttpPeerError
from ottla.cluster.listeners.http.response_writer import ResponseWriter
from ottla.cluster.listeners.http.router import HttpRequest, HttpResponse, HttpRouter, refusal
from ottla.cluster.security.authentication.failure_budget import limited_address
from ottla.cluster.security.caller import Caller
from ottla.cluster.security.tls.tls_transport import certified_principal, client_host
from ottla.common.node_log import get_logger

log = get_logger("http")

HEAD_BYTES_MAX = 16 << 10
FIRST_REQUEST_S = 10.0
NEXT_REQUEST_S = 120.0
"""By default, Prometheus scrapes once a minute and keeps its connection."""
WRITE_TIMEOUT_S = 30.0
"""Maximum time for the client to read a response, or one part of a stream."""
DISCARD_TIMEOUT_S = 2.0


class HttpConnection:
    """Serves one client over h11 and passes its requests to the router."""

    def __init__(
        self,
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
        router: HttpRouter,
        listener: str,
        budget: BodyBudget,
        unsent: SendBudget,
    ) -> None:
        """All connections of the listener share `budget` for their requests and `unsent` for their responses."""
        self._reader = reader
        self._writer = writer
        self._router = router
        self._budget = budget
        self._unsent = unsent
        host = client_host(writer.transport)
        self.address = limited_address(host)
        self._caller = Caller(certified_principal(writer.transport), host, "", listener)
        self._http = h11.Connection(h11.SERVER, max_incomplete_event_size=HEAD_BYTES_MAX)
        self._sender: HttpPeer | None = None
        """The sender of the current request, until its response is sent."""
        self.responses_sent = 0
        """The number of sent responses."""

    @property
    def is_busy(self) -> bool:
        """Whether a complete request is being answered, and the node does not wait for the client to read."""
        if self._sender is None or self._sender.sending:
            return False
        return self._writer.transport.get_write_buffer_size() == 0

    async def serve_requests(self) -> None:
        """Serve until either end closes the connection. Raises OSError (including TimeoutError) for errors of the
        client.
        """
        max_wait_s = FIRST_REQUEST_S
        while True:
            try:
                async with asyncio.timeout(max_wait_s):
                    request = await self._receive()
            except h11.RemoteProtocolError as error:
                await self._refuse(error.error_status_hint, str(error))
                return
            if request is None:
                return
            response = ResponseWriter(self._http, self._writer, WRITE_TIMEOUT_S)
            sender = HttpPeer(
                self._http, self._reader, self._writer, self._caller, self._budget, self._unsent, response
            )
            self._sender = sender
            try:
                answer = await self._answer(request, sender)
                # If the handler did not read the whole body, the connection ends with the response.
                last = not self._is_request_complete()
                if answer is not None:
                    with sender.reserve_response() as reservation:
                        answer = _within_budget(answer, reservation)
                        await self._send(answer, last=last, head_only=request.method == "HEAD")
            except HttpPeerError as error:
                await self._refuse(400, str(error))
                return
            finally:
                sender.forget()
                self._sender = None
            self.responses_sent += 1
            if last:
                await self._discard_body()
            if last or self._http.our_state is not h11.DONE:
                return
            self._http.start_next_cycle()
            max_wait_s = NEXT_REQUEST_S

    async def _receive(self) -> HttpRequest | None:
        while True:
            event = self._http.next_event()
            if event is h11.NEED_DATA:
                self._http.receive_data(await self._reader.read(READ_BYTES))
            elif isinstance(event, h11.Request):
                path, _, query = event.target.decode("latin-1").partition("?")
                headers = {name.decode("latin-1"): value.decode("latin-1") for name, value in event.headers}
                method = event.method.decode("latin-1")
                return HttpRequest(method, path, query, headers, self._caller.listener)
            else:
                return None

    def _is_request_complete(self) -> bool:
        if self._http.their_state is h11.SEND_BODY:
            with suppress(h11.RemoteProtocolError):
                self._http.next_event()
        return self._http.their_state in (h11.DONE, h11.MUST_CLOSE)

    async def _answer(self, request: HttpRequest, sender: HttpPeer) -> HttpResponse | None:
        try:
            return await self._router.answer(request, sender)
        except HttpPeerError:
            raise
        except Exception as error:
            if isinstance(error, OSError) and sender.response.has_begun:
                raise
            # A bug must only fail this one request.
            log.exception("request failed", path=request.path)
            if sender.response.has_begun:
                raise HttpPeerError("the response cannot be completed") from None
            return refusal(500, "internal error: this is a bug in Ottla; the node's log has the details")

    async def _refuse(self, status: int, reason: str) -> None:
        if self._http.our_state in (h11.IDLE, h11.SEND_RESPONSE):
            await self._send(refusal(status, reason), last=True)
        elif self._writer.transport.get_write_buffer_size():
            # A client that has closed only its own side could keep the rest of a stream in memory forever.
            self._writer.transport.abort()

    async def _send(self, response: HttpResponse, *, last: bool, head_only: bool = False) -> None:
        headers = list(response.headers)
        if response.status != HTTPStatus.NOT_MODIFIED:
            headers.append(("Content-Length", str(sum(map(len, response.body)))))
        if last:
            headers.append(("Connection", "close"))
        writer = ResponseWriter(self._http, self._writer, WRITE_TIMEOUT_S)
        try:
            if response.undelivered is not None and self._reader.at_eof():
                raise ConnectionResetError("the client has disconnected")
            async with asyncio.timeout(WRITE_TIMEOUT_S):
                body = () if head_only else response.body
                await writer.send_response(response.status, response.content_type, headers, body)
        except BaseException:
            if response.undelivered is not None:
                response.undelivered()
            raise

    async def _discard_body(self) -> None:
        """Read the rest of the body: closing the connection earlier could lose the response (RFC 9112, 9.6)."""
        if self._writer.can_write_eof():
            self._writer.write_eof()
        with suppress(TimeoutError):
            async with asyncio.timeout(DISCARD_TIMEOUT_S):
                while await self._reader.read(READ_BYTES):
                    pass


def _within_budget(response: HttpResponse, reservation: Reservation) -> HttpResponse:
    """Count a response with records, or take them back and return a refusal."""
    if response.undelivered is not None:
        try:
            reservation.resize_or_refuse(sum(map(len, response.body)))
        except UnreadResponsesError as error:
            response.undelivered()
            rejection = refused(error)
            return rejection._replace(headers=(*response.headers, *rejection.headers))
    return response
