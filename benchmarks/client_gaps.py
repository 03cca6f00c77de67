"""Measures each Kafka client's gap in a failover, and rewrites the table of results/clients.md.

It runs the programs of the nightly failover test, each time with a new cluster. The host must be idle.
"""

import argparse
import itertools
import statistics
import tempfile
from pathlib import Path

from tests.compat.clients.failover import FAULTS, Failover, fail_over
from tests.compat.clients.roles import TOOLCHAINS, Client, build

PAGE = Path(__file__).parent / "results" / "clients.md"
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
    rounds, rows = parser.parse_args().rounds, [HEADER]
    for name in TOOLCHAINS:
        with tempfile.TemporaryDirectory() as folder:
            client = build(name, Path(folder))
            for fault in FAULTS:
                rows.append(measure_row(client, fault, rounds))
                print(rows[-1], flush=True)
    before, _, rest = PAGE.read_text(encoding="utf-8").partition(HEADER)
    PAGE.write_text(before + "\n".join(rows) + "\n\n" + rest.partition("\n\n")[2], encoding="utf-8")


if __name__ == "__main__":
    main()
