"""Pauses between attempts, and the retry loop."""

import asyncio
import random
from unittest.mock import AsyncMock

import pytest

from ottla.client.errors import ClientError, NoBrokerError
from ottla.common.backoff import Backoff


def test_pauses_grow_to_their_limit_and_begin_again():
    backoff = Backoff(1, 5)
    assert [backoff.next_s() for _ in range(5)] == [1, 2, 4, 5, 5]
    assert [backoff.after_round_s(was_in_vain=in_vain) for in_vain in (False, True, True, False)] == [1, 2, 4, 1]


def test_a_random_pause_varies_by_half():
    backoff = Backoff(2, rng=random.Random(1))
    pauses = [backoff.next_s() for _ in range(100)]
    assert 1 <= min(pauses) < 1.2 < 2.8 < max(pauses) < 3


@pytest.mark.virtual_time
@pytest.mark.parametrize(("error", "attempts", "took_s"), [(NoBrokerError("down"), 4, 7), (ClientError("wrong"), 1, 0)])
async def test_only_a_temporary_error_is_retried_and_only_until_the_deadline(error, attempts, took_s):
    attempt, before_retry, began_s = AsyncMock(side_effect=error), AsyncMock(), asyncio.get_running_loop().time()
    with pytest.raises(type(error)):
        await Backoff(1, 10).retry(attempt, 5, before_retry=before_retry)
    assert (attempt.await_count, before_retry.await_count) == (attempts, attempts - 1)
    assert asyncio.get_running_loop().time() - began_s == pytest.approx(took_s)
