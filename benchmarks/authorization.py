"""Measures one authorization check of the produce path with 10,000 ACLs, in processor time.

.venv/bin/python -m benchmarks.authorization
"""

import sys
import time
from collections.abc import Sequence

from ottla.cluster.clocks.cluster_clock import ClusterClock, LocalSystemClock
from ottla.cluster.security.authorization.standard_authorizer import StandardAuthorizer
from ottla.cluster.security.caller import Caller
from ottla.kraft.metadata.acls import Acl, AclEntry, Operation, PatternType, Permission, ResourceKind, ResourcePattern
from ottla.kraft.metadata.delta import MetadataDelta
from ottla.kraft.metadata.image import EMPTY_IMAGE, MetadataImage
from ottla.kraft.metadata.records import AccessControlEntry
from ottla.kraft.metadata_cache import MetadataCache
from ottla.lab.loop import simulate

ACLS = 10_000
USERS = 1000
ROUNDS = 20


def image_with_acls() -> MetadataImage:
    """Return an image in which each user may write ten topics, half of them through a prefix."""
    delta = MetadataDelta(EMPTY_IMAGE)
    for number in range(ACLS):
        pattern_type = PatternType.PREFIXED if number % 2 else PatternType.LITERAL
        pattern = ResourcePattern(ResourceKind.TOPIC, pattern_type, f"team-{number}.orders")
        entry = AclEntry(f"User:service-{number % USERS}", "*", Operation.WRITE, Permission.ALLOW)
        delta.replay(AccessControlEntry(acl=Acl(pattern, entry)))
    return delta.apply(1, 1)


def microseconds(authorizer: StandardAuthorizer, questions: Sequence[tuple[Caller, str]]) -> float:
    """Return the mean time of a check. Each has a new string for its topic, as a decoded request has."""
    fresh = [(caller, topic.encode().decode()) for caller, topic in questions]
    topic_kind = ResourceKind.TOPIC
    began_s = time.process_time()
    for caller, topic in fresh:
        authorizer.authorize(caller, "Produce", topic_kind, topic)
    return (time.process_time() - began_s) / len(fresh) * 1e6


async def measure() -> tuple[float, float]:
    """Return the microseconds of a user's first check for a topic, and the median of the later ones."""
    clock = ClusterClock(LocalSystemClock())
    authorizer = StandardAuthorizer(MetadataCache(image_with_acls()), clock, ["User:admin"])
    authorizer.mark_loaded()
    questions = [
        (Caller(f"User:service-{number % USERS}", "10.0.0.7", "client", "KAFKA"), f"team-{number}.orders")
        for number in range(ACLS)
    ]
    first = microseconds(authorizer, questions)
    return first, sorted(microseconds(authorizer, questions) for _ in range(ROUNDS))[ROUNDS // 2]


if __name__ == "__main__":
    first_us, later_us = simulate(measure())
    sys.stdout.write(f"{ACLS} ACLs: {later_us:.2f} us per check; {first_us:.1f} us for the first after a change\n")
