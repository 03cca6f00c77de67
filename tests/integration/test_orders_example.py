"""examples/orders under faults: each order is paid, in order per customer."""

import json
import os
import random
import re
import shutil
import signal
import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path

import pytest

from ottla.local.cluster import LocalCluster
from tests.support.seeds import scaled
from tests.support.timeouts import LIMIT_S
from tests.support.tracked import ROOT

pytestmark = pytest.mark.level("nightly")

CUSTOMERS = 15
CORRECTED = '{"customer": "customer-3", "number": 7, "amount": 17}'


class Shop:
    """A copy of the example's folder, in which the test runs commands."""

    def __init__(self, folder: Path, bootstrap: str) -> None:
        self.folder = folder
        self._environment = {**os.environ, "OTTLA_BOOTSTRAP": bootstrap}
        self.said = folder / "said"

    def serve(self) -> subprocess.Popen[bytes]:
        """Start the service with three workers."""
        with self.said.open("wb") as said:
            return subprocess.Popen(
                [sys.executable, "-m", "ottla", "run", "service:app", "--workers", "3"],
                cwd=self.folder,
                env=self._environment,
                stderr=said,
            )

    def ottla(self, *words: str, stdin: str = "") -> str:
        """Return a command's output."""
        done = subprocess.run(
            [sys.executable, "-m", "ottla", *words],
            cwd=self.folder,
            env=self._environment,
            input=stdin,
            capture_output=True,
            text=True,
            timeout=LIMIT_S,
            check=False,
        )
        assert done.returncode == 0, done.stderr
        return done.stdout

    @property
    def workers(self) -> list[int]:
        """The process ids of all workers so far, including dead ones."""
        return [int(each) for each in re.findall(r"process (\d+) serves", self.said.read_text())]

    def paid(self) -> dict[str, list[int]]:
        """Return each customer's order numbers, in the order of their first payment."""
        found: defaultdict[str, dict[int, None]] = defaultdict(dict)
        transfers = self.folder / "transfers"
        for line in transfers.read_text().splitlines() if transfers.exists() else ():
            customer, number, _ = line.split()
            found[customer][int(number)] = None
        return {customer: list(numbers) for customer, numbers in found.items()}

    def until(self, condition: Callable[[], bool]) -> None:
        """Wait for a condition."""
        ends_s = time.perf_counter() + LIMIT_S
        while not condition():
            assert time.perf_counter() < ends_s, f"{self.paid()}\n{self.said.read_text()[-5000:]}"
            time.sleep(0.05)

    def until_paid(self, count: int) -> None:
        """Wait until `count` orders are paid."""
        self.until(lambda: sum(map(len, self.paid().values())) >= count)


@pytest.fixture
def shop(own_cluster: LocalCluster, tmp_path: Path) -> Shop:
    """A copy of the example, with its topic created."""
    folder = tmp_path / "orders"
    shutil.copytree(ROOT / "examples" / "orders", folder)
    made = Shop(folder, own_cluster.bootstrap)
    made.ottla("topics", "create", "orders", "--partitions", "6")
    return made


def test_each_order_is_paid_in_the_sequence_of_its_customer(own_cluster: LocalCluster, shop: Shop) -> None:
    orders = subprocess.run(
        [sys.executable, "shop.py"], cwd=shop.folder, capture_output=True, text=True, check=True
    ).stdout.splitlines(keepends=True)
    away = shop.folder / "away"
    service = shop.serve()
    try:
        shop.until(lambda: len(shop.workers) == 3)
        shop.ottla("produce", "orders", "-k", ":", stdin="".join(orders[:150]))
        shop.until_paid(50)
        os.kill(shop.workers[0], signal.SIGKILL)
        # One of the 150 orders is invalid.
        shop.until_paid(149)
        away.touch()
        shop.ottla("produce", "orders", "-k", ":", stdin="".join(orders[150:]))
        own_cluster.kill(1)
        shop.until(lambda: "does not answer" in shop.said.read_text())
        away.unlink()
        own_cluster.start(1)
        shop.until_paid(299)
        # There is one dead letter, or more if a worker was killed after writing it but before recording that.
        dead_letters = json.loads(shop.ottla("dead-letters", "list", "billing", "--json"))
        assert {dead_letter["exception"] for dead_letter in dead_letters} == {"bank.RefusedError"}
        for dead_letter in dead_letters:
            shop.ottla("dead-letters", "edit", "billing", str(dead_letter["number"]), "--value", CORRECTED)
        shop.ottla("dead-letters", "redrive", "billing")
        shop.until_paid(300)
    finally:
        service.send_signal(signal.SIGTERM)
        code = service.wait(LIMIT_S)
    assert code == 0, shop.said.read_text()
    late = shop.paid()["customer-3"]
    assert late == [*range(7), *range(8, 20), 7]
    assert all(numbers == list(range(20)) for name, numbers in shop.paid().items() if name != "customer-3")


def test_orders_are_paid_though_workers_and_nodes_are_killed(own_cluster: LocalCluster, shop: Shop) -> None:
    kills, rng, number = scaled(6), random.Random(1), 0
    service = shop.serve()
    try:
        shop.until(lambda: len(shop.workers) >= 3)
        for _ in range(kills):
            rounds = range(number, number + 5)
            number += 5
            shop.ottla("produce", "orders", "-k", ":", stdin=orders_of(rounds))
            if rng.random() < 0.4:
                victim = rng.randint(1, 3)
                own_cluster.kill(victim)
                shop.until_paid((number - 3) * CUSTOMERS)
                own_cluster.start(victim)
            else:
                with suppress(ProcessLookupError):
                    os.kill(rng.choice(shop.workers[-3:]), signal.SIGKILL)
        shop.until_paid(number * CUSTOMERS)
    finally:
        service.send_signal(signal.SIGTERM)
        service.wait(LIMIT_S)
    assert all(numbers == list(range(number)) for numbers in shop.paid().values())


def orders_of(numbers: Iterable[int]) -> str:
    """Return an order for each customer and number, in the input format of `ottla produce -k :`."""
    customers = [f"customer-{each}" for each in range(CUSTOMERS)]
    return "".join(
        f"{customer}:{json.dumps({'customer': customer, 'number': number, 'amount': 1})}\n"
        for number in numbers
        for customer in customers
    )
