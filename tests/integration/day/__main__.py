"""Runs a day in the life of examples/shop: `make day`."""

import argparse
import asyncio
import json
import random
import sys
import tempfile
from pathlib import Path

from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port
from tests.integration.day.day import DAY_S, Day
from tests.ottla.database.postgres import Postgres


def main() -> int:
    """Run a day. Returns 1 if something was wrong at its end."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=float, default=DAY_S, help="the length of the day")
    parser.add_argument("--seed", type=int, default=random.randrange(10**6), help="chooses the faults")
    parser.add_argument("--json", action="store_true", help="print the result as JSON")
    options = parser.parse_args()
    try:
        postgres = Postgres.found()
    except FileNotFoundError as error:
        print(error, file=sys.stderr)
        return 1
    folder = Path(tempfile.mkdtemp(prefix="ottla-day-"))
    print(f"seed {options.seed}; all logs are in {folder}\n", file=sys.stderr)
    cluster = LocalCluster.init(folder / "cluster", base_port=free_base_port(3, random.Random()))
    try:
        postgres.start()
        asyncio.run(cluster.up())
        day = Day(folder, cluster, postgres, options.seed, options.seconds)
        asyncio.run(day.live(quiet=options.json))
    finally:
        cluster.down()
        postgres.remove()
    if options.json:
        print(json.dumps(day.summary()))
    else:
        print(f"\n{day.report()}")
    return bool(day.problems)


if __name__ == "__main__":
    sys.exit(main())
