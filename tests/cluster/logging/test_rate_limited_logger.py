"""Thousands of events leave a few lines."""

import asyncio
import logging

import pytest
import structlog

from ottla.cluster.logging.rate_limited_logger import LASTING_S, RateLimitedLogger


@pytest.mark.virtual_time
async def test_the_first_of_many_are_written_at_once_and_the_others_counted() -> None:
    limited_log = RateLimitedLogger(structlog.get_logger())
    with structlog.testing.capture_logs() as said:
        for number in range(25):
            limited_log.write(logging.INFO, "removed", number=number)
        limited_log.write(logging.ERROR, "failed")
        assert len(said) == 11
        await asyncio.sleep(1.5)
        assert said[11:] == [{"event": "removed: 25 in all", "log_level": "info", "more": 15}]
        limited_log.write(logging.INFO, "removed", number=25)
        assert said[12]["number"] == 25
        await asyncio.sleep(1.5)
        assert len(said) == 13


@pytest.mark.virtual_time
async def test_a_repeated_line_is_written_once_in_its_window() -> None:
    limited_log = RateLimitedLogger(structlog.get_logger(), LASTING_S)
    with structlog.testing.capture_logs() as said:
        for _ in range(20):
            for partition in ("a-0", "a-1"):
                limited_log.write(logging.WARNING, "disk full", partition=partition)
            await asyncio.sleep(1)
        assert [each["partition"] for each in said] == ["a-0", "a-1"]
        await asyncio.sleep(LASTING_S)
        assert said[2:] == [{"event": "disk full: 40 in all", "log_level": "warning", "more": 38}]
