"""Frames between nodes over plain TCP."""

import asyncio
from collections.abc import Iterable

import pytest

from ottla.cluster.peers.network import Peer
from ottla.cluster.peers.tcp_streams import TcpStream


class RecordingTransport(asyncio.Transport):
    """Records each write."""

    def __init__(self) -> None:
        super().__init__()
        self.written: list[bytes] = []
        self.closed = False

    def write(self, data: bytes | bytearray | memoryview) -> None:
        self.written.append(bytes(data))

    def writelines(self, list_of_data: Iterable[bytes | bytearray | memoryview]) -> None:
        pieces = list(list_of_data)
        assert pieces[-1], "asyncio never finishes sending an empty last piece"
        super().writelines(pieces)

    def is_closing(self) -> bool:
        return self.closed

    def close(self) -> None:
        self.closed = True


@pytest.mark.parametrize("frame", [b"frame", b""])
def test_a_frame_is_sent_with_one_write(frame: bytes) -> None:
    """Each write is a system call and wakes up the peer."""

    async def run() -> list[bytes]:
        reader, transport = asyncio.StreamReader(), RecordingTransport()
        protocol = asyncio.StreamReaderProtocol(reader)
        writer = asyncio.StreamWriter(transport, protocol, reader, asyncio.get_running_loop())
        await TcpStream(Peer(1, "node1:9190"), reader, writer).send(frame)
        writer.close()
        return transport.written

    assert asyncio.run(run()) == [len(frame).to_bytes(4) + frame]
