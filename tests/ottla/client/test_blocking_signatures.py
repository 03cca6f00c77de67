"""`ottla.sync` has the asyncio clients' named parameters, so that a typo is found before it runs."""

import inspect
from collections.abc import Callable
from typing import Any

import pytest

import ottla
from ottla import sync

PAIRS = [(ottla.Producer, sync.Producer), (ottla.Consumer, sync.Consumer), (ottla.Admin, sync.Admin)]
PAIRS += [(ottla.State, sync.State)]
OTHERWISE = {
    "Producer": {"start", "stop", "send", "may_be_too_large", "largest_value", "store_if_large"}
    | {"knows", "learn_of", "send_now", "checked_size", "check_fits", "buffer_full", "trouble"},
    "Consumer": {"start", "stop", "with_placeholders", "following_controls", "poll_for_loop", "rewind_last_poll"}
    | {"check_has_source", "position_in_topic"},
    "Admin": set(),
    "State": {"start", "stop"},
}
"""The constructor starts a client and `close` stops it; `send` returns another kind of future; the rest is internal."""


def parameters(call: Callable[..., Any]) -> list[inspect.Parameter]:
    return list(inspect.signature(call).parameters.values())


@pytest.mark.parametrize(("asyncio_client", "blocking"), PAIRS, ids=lambda each: each.__name__)
def test_settings_and_methods_are_the_same(asyncio_client: Any, blocking: Any) -> None:
    assert parameters(blocking.__init__) == parameters(asyncio_client.__init__)
    for name, method in inspect.getmembers(asyncio_client, inspect.isfunction):
        if not name.startswith("_") and name not in OTHERWISE[asyncio_client.__name__]:
            assert parameters(getattr(blocking, name)) == parameters(method), name
