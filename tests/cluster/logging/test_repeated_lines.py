"""Thousands of events leave a few lines."""

import asyncio
import logging

import structlog

from ottla.cluster.logging.repeated_lines import RepeatedLines
from ottla.lab.loop import simulate


def test_the_first_of_many_are_written_at_once_and_the_others_counted() -> None:
    async def run() -> None:
        lines = RepeatedLines(structlog.get_logger())
        with structlog.testing.capture_logs() as said:
            for number in range(25):
                lines.write(logging.INFO, "removed", number=number)
            lines.write(logging.ERROR, "failed")
            assert len(said) == 11
            await asyncio.sleep(1.5)
            assert said[11:] == [{"event": "removed: 25 in all", "log_level": "info", "more": 15}]
            lines.write(logging.INFO, "removed", number=25)
            assert said[12]["number"] == 25
            await asyncio.sleep(1.5)
            assert len(said) == 13

    simulate(run())
