"""Divides the tests into the stages of `.ci/nightly`. `python -m tests.stages` prints their names."""

import re
from functools import cache

from tests.support.tracked import ROOT

NIGHTLY = {
    "seeds-chaos": r"ottla/chaos/test_(services|simulation).py",
    "suite-librdkafka": r"compat/suites/.*\[librdkafka",
    "suites": r"compat/suites/",
    "old-java-clients": r"compat/clients/test_old_clients.py::test_java_client",
    "old-clients": r"compat/clients/test_old_clients.py",
    "exactly-once": r"compat/clients/test_exactly_once.py",
    "awkward-logs": r"compat/clients/test_awkward_logs.py",
    "client-failover": r"compat/clients/test_failover.py",
    "kafka-clients": r"compat/clients/",
    "grpc-languages": r"compat/messaging/test_(examples|clean_stops|slow_jobs).py",
    "grpc-clients": r"compat/(messaging|proxies)/",
    "move-from-kafka": r"compat/move/",
    "testcontainers": r"compat/testcontainers/",
    "kafka-tools": r"compat/|ottla/testing/test_outside.py",
    "model": r"model/",
    "windows": r"platforms/test_windows.py",
    "compose": r"integration/operations/",
    "chaos-services": r"integration/chaos_services/",
    "hosts": r"integration/hosts/",
    "kubernetes": r"integration/kubernetes/",
    "console": r"integration/console/",
    "endurance": r"integration/(day|endurance)/",
    "memory-limit": r"integration/memory_limit/",
    "churn": r"integration/churn/",
    "object-storage": r"integration/object_storage/",
    "upgrade": r"integration/(formats|upgrade)/",
    "coordinator-kills": r"integration/test_coordinator_kills.py",
    "transaction-kills": r"integration/test_transaction_kills.py",
    "share-kills": r"integration/test_share_kills.py",
    "processes": r"integration/",
    "commands": r"ottla/cli/",
    "backlogs": r"simulation/messages/",
    "packaging": r"packaging/",
    "other-tests": r"",
}
"""A test of the level `nightly` belongs to the first stage whose pattern matches its id below tests/."""
NEW_SEEDS = {"seeds-brokers": r"simulation/", "seeds-chaos": r"ottla/chaos/", "seeds-others": r""}
"""These stages repeat the files of the lower levels that have random inputs, with more and other seeds."""
STAGES = tuple(NEW_SEEDS | NIGHTLY)


def stage_of(test_id: str, level: str) -> str | None:
    """Return the stage that runs a test, or None if `.ci/run` has checked all that it can show."""
    if level != "nightly" and not _has_random_inputs(test_id.partition("::")[0]):
        return None
    stages = NIGHTLY if level == "nightly" else NEW_SEEDS
    return next(stage for stage, pattern in stages.items() if re.match(f"tests/({pattern})", test_id))


@cache
def _has_random_inputs(path: str) -> bool:
    return bool(
        re.search(r"^from (hypothesis|tests\.support\.seeds)\b", (ROOT / path).read_text("utf-8"), re.MULTILINE)
    )


if __name__ == "__main__":
    print(*STAGES)
