"""Keeps a client away from an overloaded node for as long as the node has asked."""

import re
from typing import Any

import grpc

from ottla.client.randomness import new_random
from ottla.errors import PUSHBACK_KEY

MAX_DELAY_S = 30.0
JITTER = 0.5
"""The delay grows by up to this part, so that the refused clients do not return together."""


class Pushbacks:
    """Knows from when on a client may call each node again."""

    def __init__(self) -> None:
        self._ends_s: dict[str, float] = {}

    def note_failure(self, address: str, error: grpc.RpcError, now_s: float) -> None:
        """Begin a delay if the node has asked for one."""
        if delay_s := pushback_s(error):
            self._ends_s[address] = now_s + max(delay_s, self.wait_s(address, now_s))

    def wait_s(self, address: str, now_s: float) -> float:
        """Return how long the next call to a node must wait."""
        return max(0.0, self._ends_s.get(address, now_s) - now_s)


def pushback_s(error: grpc.RpcError) -> float:
    """Return the delay that an overloaded node has asked for, with jitter; 0 after any other failure."""
    trailers: Any = error.trailing_metadata()
    for key, value in trailers or ():
        if key == PUSHBACK_KEY and isinstance(value, str) and re.fullmatch(r"[1-9]\d{0,9}", value):
            return min(int(value) / 1000, MAX_DELAY_S) * (1 + JITTER * new_random().random())
    return 0.0
