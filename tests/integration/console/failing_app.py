"""A real `ottla.App` in its own process, whose handler fails as its records tell it to."""

import asyncio
import json
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import ottla
from ottla.local.cluster import LocalCluster
from ottla.test_cluster.waiting import ConditionWait
from tests.support.timeouts import LIMIT_S


class FailingApp:
    """The files through which a test watches and repairs the handler."""

    def __init__(self, folder: Path) -> None:
        self._handled = folder / "handled"
        self._repaired = folder / "repaired"

    def handled(self) -> list[Any]:
        """Return the ids of the orders that the handler has processed, in order."""
        return [json.loads(each) for each in self._handled.read_text().splitlines()] if self._handled.exists() else []

    def wait_until_handled(self, expected: list[Any]) -> None:
        """Wait until the handler has processed exactly these orders, in this order."""
        wait = ConditionWait(f"the handler has processed {expected}", LIMIT_S)
        while (found := self.handled()) != expected:
            wait.record_obstacle(str(found))
            time.sleep(wait.pause_s)

    def repair(self) -> None:
        """Let the handler accept all orders."""
        self._repaired.touch()

    async def handle(self, order: dict[str, Any]) -> None:
        """`fail` is "invalid" or "garbled" for a dead letter, "later" for a retry in an hour, or "hang"."""
        failure = None if self._repaired.exists() else order.get("fail")
        if failure == "invalid":
            raise ValueError(f"card {order.get('card')} is invalid")
        if failure == "garbled":
            raise UnicodeError("the name cannot be read")
        if failure == "later":
            raise ConnectionError(f"the bank of card {order.get('card')} does not answer")
        if failure == "hang":
            await asyncio.Event().wait()
        with self._handled.open("a") as file:
            print(json.dumps(order["id"]), file=file)


@contextmanager
def running_app(folder: Path, cluster: LocalCluster, group: str, topic: str) -> Iterator[FailingApp]:
    """Run the app. Its log is in the folder."""
    folder.mkdir(exist_ok=True)
    command = [sys.executable, "-m", __name__, str(folder), str(cluster.folder), group, topic]
    with (folder / "app.log").open("w") as log, subprocess.Popen(command, stdout=log, stderr=log) as process:
        try:
            yield FailingApp(folder)
        finally:
            process.kill()


def main(folder: str, cluster_folder: str, group: str, topic: str) -> None:
    app = ottla.App(group, bootstrap=LocalCluster(Path(cluster_folder)).admin_access())
    retry = ottla.Retry(5, "1h", non_retryable=ValueError, in_memory=1, outage_timeout="0s")
    app.listen(topic, retry=retry)(FailingApp(Path(folder)).handle)
    app.run()


if __name__ == "__main__":
    main(*sys.argv[1:])
