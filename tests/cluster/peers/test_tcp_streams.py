"""Frames between nodes over plain TCP."""

import asyncio

from ottla.cluster.peers.tcp_streams import TcpStream


class RecordingTransport(asyncio.Transport):
    """Records what is written at a time."""

    def __init__(self) -> None:
        super().__init__()
        self.written: list[bytes] = []
        self.closed = False

    def write(self, data: bytes | bytearray | memoryview) -> None:
        self.written.append(bytes(data))

    def is_closing(self) -> bool:
        return self.closed

    def close(self) -> None:
        self.closed = True


def test_a_frame_is_sent_with_one_write() -> None:
    """Each write is a system call and wakes up the peer."""

    async def run() -> list[bytes]:
        reader, transport = asyncio.StreamReader(), RecordingTransport()
        protocol = asyncio.StreamReaderProtocol(reader)
        writer = asyncio.StreamWriter(transport, protocol, reader, asyncio.get_running_loop())
        await TcpStream(1, reader, writer).send(b"frame")
        writer.close()
        return transport.written

    assert asyncio.run(run()) == [b"\0\0\0\5frame"]
