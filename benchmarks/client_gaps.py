"""Measures each Kafka client's gap in a failover: `python -m benchmarks.client_gaps`.

It runs the programs of the nightly failover test, each time with a new cluster. It needs Java, Maven, Go, Node.js and
an idle host. Each client runs a producer, a group member and an admin client. The producer sends a record 10 ms after
each acknowledgement. The admin client creates a topic and asks for an offset, with pauses of 50 ms. One of three nodes
is the controller, the leader and the coordinator. It is killed or stopped, and does not return.

A cell has the longest time between two successes in seconds: the median and the maximum of the rounds. It includes the
pauses, and a consumer's gap includes its producer's. All clients have their defaults, except that kafka-go's writer has
`BatchSize: 1` and `RequireAll`. Admin clients that keep calling a dead node are replaced or refreshed after an error.
"""

import argparse
import itertools
import statistics
import tempfile
from pathlib import Path

from tests.compat.clients.failover import FAULTS, Failover, fail_over
from tests.compat.clients.roles import TOOLCHAINS, Client, build

ROLES = ("produce", "consume", "admin")
HEADER = f"| client | fault | {' | '.join(ROLES)} |\n{'| --- ' * (2 + len(ROLES))}|"


def gap_s(failover: Failover, role: str) -> float:
    """Return the longest time between two successes of a role, from the fault on."""
    times_s = (report.time_s for report in failover.reports[role] if report.error is None)
    return max(end - start for start, end in itertools.pairwise(times_s) if end > failover.began_s)


def measure_row(client: Client, fault: str, rounds: int) -> str:
    """Return a row of the table."""
    failovers, cells = [], [client.name, fault]
    for _ in range(rounds):
        with tempfile.TemporaryDirectory() as folder:
            failovers.append(fail_over(client, fault, Path(folder)))
    for role in ROLES:
        gaps_s = [gap_s(failover, role) for failover in failovers]
        has_errors = any(report.error for failover in failovers for report in failover.reports[role])
        cells.append(f"{statistics.median(gaps_s):.2f} / {max(gaps_s):.2f}{', errors' if has_errors else ''}")
    return f"| {' | '.join(cells)} |"


def main() -> None:
    """Measure all clients."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3, help="failovers for each row")
    rounds = parser.parse_args().rounds
    print(HEADER)
    for name in TOOLCHAINS:
        with tempfile.TemporaryDirectory() as folder:
            client = build(name, Path(folder))
            for fault in FAULTS:
                print(measure_row(client, fault, rounds), flush=True)


if __name__ == "__main__":
    main()
