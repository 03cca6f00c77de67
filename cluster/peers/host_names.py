"""Looks up the names of other nodes, apart from the limits for connecting to them.

A lookup takes five seconds or more while the first name server is down, which is longer than any attempt to connect.
So a lookup belongs to no attempt: it goes on when its callers give up, and the last good addresses serve meanwhile.

Every attempt asks the name server again, because a container may return with another address. For the same reason, an
old address proves nothing: it may be unused by now, or belong to another node.
"""

import asyncio
import ipaddress
import logging
import socket
import threading
from collections.abc import Awaitable, Callable
from concurrent.futures import Future
from typing import NamedTuple

from ottla.cluster.logging.rate_limited_logger import LASTING_S, RateLimitedLogger
from ottla.cluster.peers.network import Peer, PeerGoneError, PeerRefusedError, Probe
from ottla.common.concurrency import wait_for_futures
from ottla.common.node_log import get_logger

log = get_logger("peers")

PROMPT_S = 0.1
"""When a lookup has taken this long, the last good addresses are used."""
SLOW_S = 1.0
"""A lookup that takes longer is logged. Nobody waits any longer to connect, and its answer proves no node dead."""
HOSTS_MAX = 4096
UNKNOWN_NAME = frozenset({socket.EAI_NONAME, socket.EAI_NODATA})
"""The resolver's answers that a name has no address. With its other errors, such as EAI_AGAIN, it does not know."""

Addresses = tuple[str, ...]
"""The IP addresses of a host, in the order in which to try them."""
Resolver = Callable[[str], Awaitable[Addresses]]
"""Returns the addresses of a name, and none if the name does not exist. Raises OSError if it cannot tell."""


async def system_resolver(host: str) -> Addresses:
    """Ask the operating system, in a thread of its own. Implements Resolver.

    uvloop runs only two lookups at a time, and every connect waits for its turn among them, even to an IP address. A
    pool of threads would make a node that stops wait for its lookups.
    """
    answer = Future[Addresses]()
    answer.set_running_or_notify_cancel()

    def ask() -> None:
        try:
            answer.set_result(_addresses_of(host))
        except OSError as error:
            answer.set_exception(error)

    try:
        threading.Thread(target=ask, name="lookup", daemon=True).start()
    except RuntimeError as error:
        raise OSError(str(error)) from None
    return await asyncio.wrap_future(answer)


def _addresses_of(host: str) -> Addresses:
    try:
        found = socket.getaddrinfo(host, 0, type=socket.SOCK_STREAM)
    except UnicodeError:
        return ()
    except socket.gaierror as error:
        if error.errno not in UNKNOWN_NAME:
            raise
        # A process without a free file descriptor gets the same answer for every name. This raises OSError then.
        socket.socket().close()
        return ()
    return tuple(dict.fromkeys(str(address[0]) for *_, address in found))


class _Lookup(NamedTuple):
    """One question to the resolver."""

    answer: asyncio.Task[Addresses | OSError]
    began_s: float

    async def wait(self, age_s: float) -> None:
        """Wait for the answer, but only until the lookup has this age."""
        left_s = self.began_s + age_s - asyncio.get_running_loop().time()
        if left_s > 0 and not self.answer.done():
            await wait_for_futures([self.answer], timeout_s=left_s)

    @property
    def result(self) -> Addresses | OSError | None:
        """The answer; None if there is none yet."""
        return self.answer.result() if self.answer.done() and not self.answer.cancelled() else None

    def confirms(self, addresses: Addresses) -> bool:
        """Return whether the answer is there, and has just these addresses."""
        return isinstance(result := self.result, tuple) and set(result) == set(addresses)


class HostNames:
    """Knows the last good addresses of the peers' names, and runs at most one lookup for each name."""

    def __init__(self, resolver: Resolver = system_resolver) -> None:
        self._resolver = resolver
        self._last_good: dict[str, Addresses] = {}
        self._running: dict[str, _Lookup] = {}
        self._limited_log = RateLimitedLogger(log, LASTING_S)

    async def find(self, peer: Peer) -> Addresses:
        """Return the addresses to connect to, after at most `SLOW_S`. Raises PeerGoneError if none is known."""
        host = host_of(peer)
        if is_ip_address(host):
            return (host,)
        lookup = self._look_up(host)
        if addresses := await self._best_addresses(host, lookup):
            return addresses
        if lookup.result is None:
            raise PeerGoneError(f"{peer}: the lookup of {host} is slow; check this machine's name servers")
        raise PeerGoneError(f"{peer}: the lookup of {host} has failed: {lookup.result or 'unknown host'}")

    async def probe(self, peer: Peer, timeout_s: float, knock: Callable[[Addresses], Awaitable[Probe]]) -> Probe:
        """Return what `knock` finds at the peer's addresses. The peer is dead only if a prompt lookup confirms them, or
        says that its name no longer exists.
        """
        host = host_of(peer)
        try:
            async with asyncio.timeout(timeout_s):
                if is_ip_address(host):
                    return await knock((host,))
                lookup = self._look_up(host)
                addresses = await self._best_addresses(host, lookup)
                if addresses and (found := await knock(addresses)) is not Probe.DEAD:
                    return found
                await lookup.wait(SLOW_S)
        except TimeoutError:
            return Probe.SILENT
        is_prompt = asyncio.get_running_loop().time() - lookup.began_s < SLOW_S
        return Probe.DEAD if is_prompt and (lookup.confirms(addresses) or lookup.confirms(())) else Probe.SILENT

    async def check_refusal(self, peer: Peer, addresses: Addresses, refusal: PeerRefusedError) -> None:
        """Raise PeerGoneError unless the refusal has come from the peer's present addresses."""
        host = host_of(peer)
        if not is_ip_address(host):
            lookup = self._look_up(host)
            await wait_for_futures([lookup.answer])
            if not lookup.confirms(addresses):
                raise PeerGoneError(f"{peer} may no longer be at {', '.join(addresses)}, which says: {refusal}")

    def close(self) -> None:
        """End all lookups."""
        for lookup in self._running.values():
            lookup.answer.cancel()

    async def _best_addresses(self, host: str, lookup: _Lookup) -> Addresses:
        await lookup.wait(PROMPT_S if host in self._last_good else SLOW_S)
        return self._last_good.get(host, ())

    def _look_up(self, host: str) -> _Lookup:
        if host not in self._running:
            loop = asyncio.get_running_loop()
            # No task group: the lookup outlives the attempt that starts it. `close` cancels it.
            self._running[host] = _Lookup(asyncio.create_task(self._ask(host)), loop.time())  # noqa: TID251
        return self._running[host]

    async def _ask(self, host: str) -> Addresses | OSError:
        warning = asyncio.get_running_loop().call_later(SLOW_S, self._warn, host)
        try:
            addresses = await self._resolver(host)
        except OSError as error:
            return error.with_traceback(None)
        finally:
            warning.cancel()
            del self._running[host]
        self._last_good.pop(host, None)
        if addresses:
            self._last_good[host] = addresses
        if len(self._last_good) > HOSTS_MAX:
            del self._last_good[next(iter(self._last_good))]
        return addresses

    def _warn(self, host: str) -> None:
        hint = "check this machine's name servers; until they are fast, a killed node is noticed as late as a hung one"
        self._limited_log.write(logging.WARNING, "a name lookup is slow", host=host, longer_than_s=SLOW_S, hint=hint)


def host_of(peer: Peer) -> str:
    """Return the name or the IP address in a peer's address."""
    return peer.address.rpartition(":")[0].strip("[]")


def port_of(peer: Peer) -> int:
    """Return the port in a peer's address."""
    return int(peer.address.rpartition(":")[2])


def is_ip_address(host: str) -> bool:
    """Return whether a host needs no lookup."""
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True
