"""Runs the order service of docs/grpc/state.md while nodes and workers die. Both languages place each order."""

import shlex
import subprocess
from collections import Counter
from contextlib import ExitStack
from pathlib import Path
from subprocess import PIPE

import pytest

from ottla import sync
from tests.compat.messaging.programs import Programs, build, readme_command, received, wait_until, working
from tests.support.examples import example
from tests.support.three_nodes import ottla, three_nodes
from tests.support.timeouts import LIMIT_S

pytestmark = [pytest.mark.level("nightly"), pytest.mark.needs("go")]

LANGUAGES = ("python", "go")
ORDERS_PER_FAULT = 20


def order_service(language: str, folders: pytest.TempPathFactory) -> Programs:
    """Return the example with the order service in place of the consumer."""
    built = build(language, folders.mktemp(language))
    *command, _addresses = shlex.split(readme_command(built, "4711").partition("|")[2])
    return built._replace(consume=[*built.consume[: -len(command)], *command])


def records_of(bootstrap: str, topic: str) -> list[tuple[str, str]]:
    with sync.Consumer(bootstrap) as consumer:
        consumer.assign(consumer.partitions_of(topic), start="earliest")
        return [((each.key or b"").decode(), (each.value or b"").decode()) for each in consumer.until_end()]


@pytest.fixture(scope="module")
def programs(tmp_path_factory: pytest.TempPathFactory) -> dict[str, Programs]:
    return {language: order_service(language, tmp_path_factory) for language in LANGUAGES}


# The workers have one language at a time, because one that gets no job would pass, whatever it does.
@pytest.mark.parametrize("language", LANGUAGES)
def test_each_order_has_exactly_its_jobs_and_its_timer(
    programs: dict[str, Programs], language: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PAY_WITHIN_MS", "300")
    orders: list[str] = []
    with three_nodes(tmp_path / "cluster") as cluster, ExitStack() as stack:
        for line in example("grpc/orders").splitlines():
            ottla(cluster, *line.split()[1:])
        addresses, placers = ",".join(node.grpc for node in cluster.nodes), []
        for program in programs.values():
            command = [*program.consume, addresses]
            placers.append(subprocess.Popen(command, cwd=program.folder, stdin=PIPE, stdout=PIPE, encoding="utf-8"))
            stack.enter_context(placers[-1])
            stack.callback(placers[-1].kill)

        def start_workers(workers: ExitStack, topic: str) -> None:
            workers.enter_context(working(programs[language], [addresses, topic], tmp_path / topic))

        def place(count: int, kill: int | None = None) -> None:
            """Let both programs place the same orders. The kill comes when they are in the midst of that."""
            new = [f"order-{len(orders) + number}" for number in range(count)]
            orders.extend(new)
            for placer in placers:
                print(*new, sep="\n", file=placer.stdin, flush=True)
            for order in new:
                assert [placer.stdout.readline().split()[0] for placer in placers if placer.stdout] == [order] * 2
                if kill and order == new[2]:
                    cluster.kill(kill)

        def until_handled(topic: str, event: str) -> None:
            def handled() -> set[str]:
                return {order for order, what, _ in received(tmp_path / topic) if what == event}

            wait_until(lambda: handled() == set(orders), tmp_path / topic)

        # Without the other worker, the first order is certainly paid, and the second is cancelled before its payment.
        with ExitStack() as workers:
            start_workers(workers, "payments")
            place(1)
            until_handled("payments", "charge")
        start_workers(stack, "timeouts")
        place(1)
        until_handled("timeouts", "expire")
        for node in cluster.nodes:
            with ExitStack() as workers:
                start_workers(workers, "payments")
                place(ORDERS_PER_FAULT, kill=node.node_id)
            cluster.start(node.node_id)
            ottla(cluster, "cluster", "check", "--nodes", "3", "--wait", f"{LIMIT_S:.0f}s")
        start_workers(stack, "payments")
        until_handled("payments", "charge")
        until_handled("timeouts", "expire")
        changes, payments, timers = (records_of(addresses, topic) for topic in ("orders", "payments", "timeouts"))
    histories = {order: [state for key, state in changes if key == order] for order in orders}
    paid, late = ["placed", "paid"], ["placed", "cancelled", "refunded"]
    assert [histories[order] for order in orders[:2]] == [paid, late]
    assert {order: history for order, history in histories.items() if history not in (paid, late)} == {}
    refunds = [(order, "refund") for order in orders if histories[order] == late]
    assert Counter(payments) == Counter([*((order, "charge") for order in orders), *refunds])
    assert Counter(timers) == Counter((order, "expire") for order in orders)
