"""`make fuzz`: coverage-guided fuzzing of the Kafka listener and of the gRPC layer, and random gRPC calls.

    python -m tests.fuzz.run --count 1000000 [--only dispatch] [--seed 1]

The first starts from every message in every version, filled at random. An input that crashes a target is kept in
tests/fuzz/crashes as a regression test. The second is `grpc_listener`.
"""

import argparse
import subprocess
import sys
import time

from tests.fuzz.targets import TARGETS

GRPC_LISTENER = "grpc_listener"


def main() -> int:
    """Returns 1 when something was found."""
    options = _options()
    names = [each for each in TARGETS if options.only in each]
    found = [_fuzz(name, -(-options.count // len(names)), options.seed) for name in names]
    if options.only in GRPC_LISTENER:
        found.append(_call(options.count, options.seed))
    if not found:
        print(f"there is no target {options.only!r}: {', '.join([*TARGETS, GRPC_LISTENER])}")
        return 2
    return max(found)


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser()
    parser.add_argument("--count", type=int, default=1_000_000, help="inputs, for each listener")
    parser.add_argument("--only", default="", help="part of a target's name")
    parser.add_argument("--seed", type=int, default=1)
    return parser.parse_args()


def _call(count: int, seed: int) -> int:
    print(f"{GRPC_LISTENER}: {count} inputs ...", flush=True)
    options = ["--count", str(count), "--seed", str(seed)]
    return subprocess.run([sys.executable, "-m", "tests.fuzz.grpc_listener.run", *options], check=False).returncode


def _fuzz(name: str, count: int, seed: int) -> int:
    print(f"{name}: {count} inputs ...", flush=True)
    began_s = time.monotonic()
    done = subprocess.run(
        [sys.executable, "-m", "tests.fuzz.guided", name, str(count), str(seed)],
        stdout=subprocess.DEVNULL,
        stderr=subprocess.PIPE,
        text=True,
        check=False,
    )
    said = done.stderr.splitlines()
    if done.returncode:
        print("\n".join(said[-40:]))
        print(f"{name}: found something; it is kept in tests/fuzz/crashes")
        return 1
    reached = next((each for each in reversed(said) if " cov: " in each), "")
    print(f"{name}: survived in {time.monotonic() - began_s:.0f} s; {reached}", flush=True)
    return 0


if __name__ == "__main__":
    sys.exit(main())
