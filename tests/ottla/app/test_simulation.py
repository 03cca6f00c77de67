"""Under any worker fault, each key's effects happen in order, and nothing is lost."""

import logging
from collections.abc import Iterator

import pytest

from ottla.retries import log_cleaner
from ottla.retries.core.policy import AfterExhaustion
from tests.support.app_history import History, play_and_check
from tests.support.seeds import seeds


@pytest.fixture(autouse=True)
def _cleans_often(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setattr(log_cleaner, "CLEAN_MIN", 20)
    logging.getLogger("ottla").setLevel(logging.CRITICAL + 1)
    yield
    logging.getLogger("ottla").setLevel(logging.NOTSET)


@pytest.mark.parametrize("after", AfterExhaustion)
def test_workers_keep_the_order_of_keys(after: AfterExhaustion) -> None:
    for seed in seeds(8):
        play_and_check(History(seed, after), seed)
