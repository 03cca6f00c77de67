"""Runs cheap consumers that have read everything: `python -m benchmarks.pollers`, with JSON as input.

Each is a connection that sends one Fetch request after the other. Without "leaders" in the JSON, the process is a
server for such consumers: it sends empty responses after the time that a broker would wait. The process ends when its
input ends.
"""

import json
import resource
import select
import socket
import struct
import sys
import time
from collections import deque
from contextlib import suppress
from typing import Any, NamedTuple
from uuid import UUID

from benchmarks.group_members import CLIENT, HEAD
from ottla.wire.codec import encode
from ottla.wire.fetch import PartitionFetched, TopicFetched, encode_fetched
from ottla.wire.messages.fetch import FetchPartition, FetchRequest, FetchTopic

VERSION = 16
PARTITION_BYTES = 1 << 20
SESSION = struct.Struct(">ii")
"""The session id and the session epoch. In a request, they follow four other fields."""
SESSION_IN_REQUEST = 4 + HEAD.size + len(CLIENT) + 1 + 13
SESSION_IN_ANSWER = 4 + 5 + 6
LONGEST = 4096
EVENTS = 256


class Leader(NamedTuple):
    """A partition's leader, and the offset from which to read."""

    host: str
    port: int
    topic_id: str
    partition: int
    offset: int


def framed(body: bytes) -> bytearray:
    """Return a message with its length in front."""
    return bytearray(struct.pack(">i", len(body)) + body)


def request(leader: Leader, wait_ms: int, epoch: int, *, named: bool = True) -> bytearray:
    """Return a Fetch request for one partition. named: if False, it requests the partitions of its session."""
    wanted = FetchPartition(partition=leader.partition, fetch_offset=leader.offset, partition_max_bytes=PARTITION_BYTES)
    topic = FetchTopic(topic_id=UUID(leader.topic_id), partitions=(wanted,))
    body = FetchRequest(
        max_wait_ms=wait_ms,
        min_bytes=1,
        max_bytes=PARTITION_BYTES,
        session_epoch=epoch,
        topics=(topic,) if named else (),
    )
    head = HEAD.pack(body.API_KEY, VERSION, 1, len(CLIENT)) + CLIENT + b"\0"
    return framed(head + encode(body, VERSION, flexible=True))


class Poller:
    """One consumer. sessions: whether it uses a fetch session (KIP-227), as Kafka's Java client does."""

    def __init__(self, leader: Leader, wait_ms: int, sessions: bool) -> None:
        self.socket = socket.create_connection((leader.host, leader.port))
        self._whole = request(leader, wait_ms, 0 if sessions else -1)
        self._next = request(leader, wait_ms, 0, named=False) if sessions else self._whole
        self._session = self._epoch = 0
        self._sessions = sessions
        self.socket.sendall(self._whole)

    def answered(self) -> None:
        """Read a response and send the next request."""
        answer = self.socket.recv(LONGEST)
        if not answer:
            raise SystemExit("a broker closed the connection")
        if self._sessions:
            (session, _) = SESSION.unpack_from(answer + bytes(8), SESSION_IN_ANSWER)
            if session != self._session:
                self._session, self._epoch = session, 0
            if not session:
                self.socket.send(self._whole)
                return
            self._epoch += 1
            SESSION.pack_into(self._next, SESSION_IN_REQUEST, session, self._epoch)
        self.socket.send(self._next)


def poll(leaders: list[Leader], count: int, wait_ms: int, sessions: bool) -> None:
    """Run the consumers until the input ends. They start one by one during the first wait, which spreads their
    requests.
    """
    watched = select.epoll()
    pollers: dict[int, Poller] = {}
    watched.register(sys.stdin, select.EPOLLIN)
    pause_s, polls = wait_ms / 1000 / count, 0
    while True:
        if len(pollers) < count:
            poller = Poller(leaders[len(pollers) % len(leaders)], wait_ms, sessions)
            pollers[poller.socket.fileno()] = poller
            watched.register(poller.socket, select.EPOLLIN)
            if len(pollers) == count:
                print("there", flush=True)
            time.sleep(pause_s)
        for number, _ in watched.poll(0 if len(pollers) < count else None, EVENTS):
            if number not in pollers:
                if not sys.stdin.readline():
                    return
                print(polls, flush=True)
                continue
            pollers[number].answered()
            polls += 1


def stand_in(wait_ms: int) -> None:
    """Answer each request with an empty response after `wait_ms`."""
    listener = socket.create_server(("127.0.0.1", 0), backlog=1024)
    empty = PartitionFetched(0, 0, 0, 0, memoryview(b""), last_stable_offset=0)
    pieces = encode_fetched([TopicFetched("", UUID(int=1), [empty])], VERSION)
    answer = framed(b"\0\0\0\1\0" + b"".join(pieces))
    watched = select.epoll()
    watched.register(sys.stdin, select.EPOLLIN)
    watched.register(listener, select.EPOLLIN)
    clients: dict[int, socket.socket] = {}
    waiting: deque[tuple[float, socket.socket]] = deque()
    print(listener.getsockname()[1], flush=True)
    while True:
        left_s = max(0.0, waiting[0][0] - time.perf_counter()) if waiting else None
        for number, _ in watched.poll(left_s, EVENTS):
            if number == listener.fileno():
                client, _ = listener.accept()
                clients[client.fileno()] = client
                watched.register(client, select.EPOLLIN)
            elif number in clients:
                client = clients[number]
                if _asks(client):
                    waiting.append((time.perf_counter() + wait_ms / 1000, client))
                else:
                    watched.unregister(client)
            else:
                return
        while waiting and waiting[0][0] <= time.perf_counter():
            with suppress(ConnectionError):
                waiting.popleft()[1].send(answer)


def _asks(client: socket.socket) -> bool:
    """Return whether the client has sent a request instead of closing the connection."""
    try:
        return bool(client.recv(LONGEST))
    except ConnectionError:
        return False


def main() -> None:
    """Raise the limit of open files, and run the consumers or the server."""
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    asked: dict[str, Any] = json.loads(sys.stdin.readline())
    if "leaders" in asked:
        leaders = [Leader(*each) for each in asked["leaders"]]
        poll(leaders, asked["count"], asked["wait_ms"], asked["sessions"])
    else:
        stand_in(asked["wait_ms"])


if __name__ == "__main__":
    main()
