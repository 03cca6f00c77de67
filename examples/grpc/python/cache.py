"""Keeps the latest value of each key, and prints all after a change. Arguments: ADDRESSES TOPIC."""

import os
import random
import sys
import threading
import time

import grpc
from ottla.v1 import messaging_pb2 as pb
from ottla.v1.messaging_pb2_grpc import MessagingServiceStub

from nodes import PERMANENT, Nodes


class Cache:
    """The values of a topic up to a cursor. Hold `changed` while you use them."""

    def __init__(self) -> None:
        self.changed = threading.Condition()
        self.backoff_s = 0.0
        self.clear()

    def clear(self) -> None:
        """Start again at the beginning of the topic."""
        with self.changed:
            self.values: dict[bytes, bytes] = {}
            self.cursor = ""
            self.is_ready = False


def follow(client: MessagingServiceStub, topic: str, cache: Cache) -> None:
    """Apply the responses of one call, until it fails."""
    request = pb.ReadRequest(topic=topic, cursor=cache.cursor, keepalive_ms=1000)
    stream = client.Read(request)
    while True:
        # The node responds every second, so three seconds of silence mean that it hangs.
        watchdog = threading.Timer(3, stream.cancel)
        watchdog.start()
        try:
            response = next(stream)
        finally:
            watchdog.cancel()
        with cache.changed:
            for item in response.records:
                if item.record.HasField("value"):
                    cache.values[item.record.key] = item.record.value
                else:
                    cache.values.pop(item.record.key, None)  # a tombstone
            cache.cursor = response.cursor
            if response.caught_up:
                cache.is_ready = True
            if cache.is_ready and (response.records or response.caught_up):
                cache.changed.notify_all()
        cache.backoff_s = 0.0


def keep_up_to_date(cache: Cache, addresses: str, topic: str) -> None:
    """Follow the topic at one node after another. After a permanent error, end the program from any thread."""
    nodes = Nodes(addresses)
    while True:
        try:
            follow(nodes.current, topic, cache)
        except grpc.RpcError as error:
            if error.code() == grpc.StatusCode.OUT_OF_RANGE:
                print(f"rebuilding: {error.details()}", file=sys.stderr)
                cache.clear()
            elif error.code().name in {*PERMANENT, "RESOURCE_EXHAUSTED", "DATA_LOSS"}:
                print(f"{error.code().name}: {error.details()}", file=sys.stderr)
                os._exit(1)
            nodes.fail_over(error)
            # A growing, random pause keeps many instances from starting together again and again.
            time.sleep(random.uniform(0, cache.backoff_s))
            cache.backoff_s = min(2 * cache.backoff_s + 0.5, 5)


def start_cache(addresses: str, topic: str) -> Cache:
    """Return a cache that a thread keeps up to date."""
    cache = Cache()
    threading.Thread(target=keep_up_to_date, args=(cache, addresses, topic), daemon=True).start()
    return cache


if __name__ == "__main__":
    cache = start_cache(*sys.argv[1:])
    with cache.changed:
        while cache.changed.wait_for(lambda: cache.is_ready):
            print(b" ".join(b"%b=%b" % pair for pair in cache.values.items()).decode(errors="replace"), flush=True)
            cache.changed.wait()
