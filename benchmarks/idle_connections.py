"""Opens Kafka connections that are idle after one request: `python -m benchmarks.idle_connections HOST PORT COUNT`.

They stay open until standard input ends. "open" is printed once all are connected.
"""

import asyncio
import resource
import sys

from benchmarks.group_members import Connection
from ottla.wire.messages.metadata import MetadataRequest

MAX_CONCURRENT_REQUESTS = 200
VERSION = 12


async def hold(host: str, port: int, count: int) -> None:
    """Open the connections, and keep them until standard input ends."""
    slots = asyncio.Semaphore(MAX_CONCURRENT_REQUESTS)

    async def one() -> Connection:
        async with slots:
            connection = await Connection.to((host, port))
            await connection.call(MetadataRequest(topics=()), VERSION)
            return connection

    held = await asyncio.gather(*(one() for _ in range(count)))
    print("open", flush=True)
    await asyncio.get_running_loop().run_in_executor(None, sys.stdin.read)
    del held


def main() -> None:
    """Raise the limit of open files, and open the connections."""
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    host, port, count = sys.argv[1:]
    asyncio.run(hold(host, int(port), int(count)))


if __name__ == "__main__":
    main()
