"""Measures how 1,000 logins a minute change the latency of another client of the same node.

python -m tests.integration.security.measure_logins

Periods with and without logins alternate, so that other load on the machine affects both alike. Each login has its
own TLS handshake and a wrong PLAIN password, which is the most expensive kind.
"""

import asyncio
import multiprocessing
import statistics
import tempfile
import time
from contextlib import suppress
from pathlib import Path

import ottla
from ottla.client.kafka.login import logged_in
from ottla.client.security.client_config import COMMAND_CONFIG
from tests.integration.security.login_node import LoginNode

PERIOD_S, PERIODS = 1.0, 40
LOGINS_PER_S, RECORDS_PER_S = 1000 / 60, 200


def has_logins() -> bool:
    return int(time.time() / PERIOD_S) % 2 == 1


def run_logins(address: str, ca: str) -> None:
    async def log_in() -> None:
        with suppress(ottla.AuthenticationError):
            async with logged_in(address):
                pass

    async def run() -> None:
        login = {"sasl.mechanism": "PLAIN", "sasl.username": "admin", "sasl.password": "wrong"}
        COMMAND_CONFIG.set(ottla.ClientConfig({"ssl.truststore.location": ca, **login}))
        async with asyncio.TaskGroup() as tasks:
            while True:
                await asyncio.sleep(-time.time() % (1 / LOGINS_PER_S))
                if has_logins():
                    tasks.create_task(log_in())
                await asyncio.sleep(0.002)

    asyncio.run(run())


async def latencies_ms(node: LoginNode) -> dict[bool, list[float]]:
    found: dict[bool, list[float]] = {False: [], True: []}
    async with ottla.Admin(node.client()) as admin, ottla.Producer(node.client(), linger_ms=0) as producer:
        await admin.create_topic("orders", partitions=1)
        await producer.send_and_wait("orders", b"first")
        ends_s = time.time() + PERIODS * PERIOD_S
        while time.time() < ends_s:
            period, began_s = has_logins(), time.perf_counter()
            await producer.send_and_wait("orders", bytes(1024))
            found[period].append(1000 * (time.perf_counter() - began_s))
            await asyncio.sleep(1 / RECORDS_PER_S)
    return found


def main() -> None:
    with tempfile.TemporaryDirectory() as folder:
        node = LoginNode(Path(folder), {"log.level": "info"})
        where = node.tls.kafka[1], str(node.tls.certs.ca)
        logins = multiprocessing.get_context("spawn").Process(target=run_logins, args=where)
        try:
            asyncio.run(node.local.up())
            logins.start()
            node.audited(event="login_failed")
            found = asyncio.run(latencies_ms(node))
            print(f"{sum(each.get('count', 1) for each in node.audited(event='login_failed'))} failed logins")
        finally:
            if logins.is_alive():
                logins.kill()
            node.local.down()
    for period, times in found.items():
        cuts = statistics.quantiles(times, n=100)
        name = "with" if period else "without"
        print(f"{name} logins: {len(times)} records, median {cuts[49]:.2f} ms, p99 {cuts[98]:.2f} ms")


if __name__ == "__main__":
    main()
