"""The authorizer agrees with a naive implementation of Kafka's rules, and refuses what it cannot know."""

import random
from collections.abc import Sequence
from itertools import product

import pytest

from ottla.cluster.errors import NotCaughtUpError
from ottla.cluster.security.authorization import standard_authorizer
from ottla.cluster.security.authorization.acl_rules import AccessQuestion, AclRules
from ottla.cluster.security.authorization.authorizer import AuthorizationError
from ottla.cluster.security.authorization.standard_authorizer import Denial, StandardAuthorizer
from ottla.cluster.security.caller import THIS_BROKER, Caller
from ottla.kraft.metadata.acls import (
    CLUSTER_NAME,
    Acl,
    AclEntry,
    Operation,
    PatternType,
    Permission,
    ResourceKind,
    ResourcePattern,
)
from ottla.kraft.metadata.topic_names import DELAYS_TOPIC
from ottla.kraft.metadata_cache import MetadataCache
from tests.cluster.security.authorization.secured import GROUP, TOPIC, allow, deny
from tests.support.authorizers import image_of, loaded
from tests.support.callers import ANYBODY
from tests.support.clocks import SetClock

NAMES = ["*", *("".join(each) for size in (1, 2, 3) for each in product("ab", repeat=size))]
PRINCIPALS, HOSTS = ("User:anna", "User:bob", "User:root"), ("10.0.0.1", "10.0.0.2")
ASKED = [each for each in Operation if Operation.ALL < each <= Operation.ALTER_CONFIGS]
IMPLIES = {
    *((each, "DESCRIBE") for each in ("READ", "WRITE", "DELETE", "ALTER")),
    ("ALTER_CONFIGS", "DESCRIBE_CONFIGS"),
}
WRITE_ORDERS = allow(Operation.WRITE, TOPIC, "orders")


def naive(acls: Sequence[Acl], question: AccessQuestion, *, is_open: bool) -> bool:
    """Look at every ACL."""
    principal, host, operation, kind, name = question
    has_acls = allowed = False
    for (its_kind, pattern_type, its_name), entry in acls:
        covers = name.startswith(its_name) if pattern_type == PatternType.PREFIXED else its_name in ("*", name)
        if its_kind != kind or not covers:
            continue
        has_acls = True
        if entry.principal in (principal, "User:*") and entry.host in (host, "*"):
            is_named = entry.operation in (operation, Operation.ALL)
            if entry.permission == Permission.ALLOW:
                allowed = allowed or is_named or (entry.operation.name, operation.name) in IMPLIES
            elif is_named:
                return principal == "User:root"
    return principal == "User:root" or allowed or (is_open and not has_acls)


def random_acls(rng: random.Random) -> list[Acl]:
    return [
        Acl(
            ResourcePattern(rng.choice((TOPIC, TOPIC, GROUP)), rng.choice(list(PatternType)), rng.choice(NAMES[:9])),
            AclEntry(
                rng.choice((*PRINCIPALS, "User:*")),
                rng.choice((*HOSTS, "*", "*")),
                rng.choice((*ASKED, *[Operation.ALL] * 3)),
                rng.choice((Permission.ALLOW, Permission.ALLOW, Permission.DENY)),
            ),
        )
        for _ in range(rng.randrange(25))
    ]


@pytest.mark.parametrize("questions", [20_000, pytest.param(1_000_000, marks=pytest.mark.level("nightly"))])
def test_the_authorizer_agrees_with_a_naive_implementation(questions: int) -> None:
    """The ACLs change under the same authorizers, so an answer from an old cache fails, too."""
    rng, metadata, allowed = random.Random(questions), MetadataCache(), 0
    authorizers = {is_open: loaded(metadata, is_open=is_open) for is_open in (False, True)}
    everything = [AccessQuestion(*each) for each in product(PRINCIPALS, HOSTS, ASKED, (TOPIC, GROUP), NAMES)]
    callers = {each: Caller(*each, "", "KAFKA") for each in product(PRINCIPALS, HOSTS)}
    for number in range(questions // 500):
        acls, is_open = random_acls(rng), number % 3 == 0
        metadata.image = image_of(acls)
        for each in rng.choices(everything, k=500):
            found = authorizers[is_open]._is_allowed(callers[each[:2]], each.operation, each.kind, each.name)
            assert found == naive(acls, each, is_open=is_open), (each, is_open, list(map(str, acls)))
            allowed += found
    assert 0.4 < allowed / questions < 0.7


def test_the_right_for_any_topic_agrees_with_trying_all_names() -> None:
    rng, outcomes = random.Random(1), set()
    names = [*NAMES, *(f"{each}z" for each in ("", *NAMES))]
    for number in range(500):
        acls, is_open = random_acls(rng), number % 4 == 0
        question = AccessQuestion("User:anna", HOSTS[0], Operation.WRITE, TOPIC, "")
        expected = any(naive(acls, question._replace(name=each), is_open=is_open) for each in names)
        assert AclRules(image_of(acls).acls, 9, allow_if_no_acl=is_open).allows_some_name(question) == expected, acls
        outcomes.add(expected)
    assert outcomes == {False, True}


def test_a_node_that_has_not_caught_up_refuses_all_but_super_users() -> None:
    authorizer = StandardAuthorizer(
        MetadataCache(image_of([WRITE_ORDERS])), SetClock(), ["User:root"], allow_if_no_acl=True
    )
    for topic in ("orders", "other"):
        with pytest.raises(NotCaughtUpError):
            authorizer.allows(ANYBODY, "Produce", TOPIC, topic)
    assert authorizer.allows(ANYBODY._replace(principal="User:root"), "Produce", TOPIC, "orders")


def test_a_client_with_the_name_of_the_brokers_has_no_rights() -> None:
    authorizer = loaded(MetadataCache())
    assert authorizer.allows(THIS_BROKER, "Produce", TOPIC, "orders")
    assert not authorizer.allows(THIS_BROKER._replace(listener="KAFKA"), "Produce", TOPIC, "orders")
    assert not authorizer.allows(ANYBODY._replace(listener=""), "Produce", TOPIC, "orders")


@pytest.mark.parametrize(
    ("named", "host"),
    [("0:0:0:0:0:0:0:1", "::1"), ("::1", "::1"), ("10.0.0.1", "::ffff:10.0.0.1"), ("::ffff:10.0.0.1", "10.0.0.1")],
)
def test_a_denied_address_is_denied_in_each_spelling(named: str, host: str) -> None:
    pattern, entry = deny(Operation.WRITE, TOPIC, "orders")
    authorizer = loaded(MetadataCache(image_of([WRITE_ORDERS, Acl(pattern, entry._replace(host=named))])))
    assert not authorizer.allows(ANYBODY._replace(host=host), "Produce", TOPIC, "orders")
    assert authorizer.allows(ANYBODY._replace(host="::2"), "Produce", TOPIC, "orders")


def test_a_denial_for_many_partitions_is_reported_once_and_filtering_never() -> None:
    clock, denials = SetClock(), list[Denial]()
    authorizer = loaded(MetadataCache(), clock)
    authorizer.on_denial.add(denials.append)
    authorizer.allows(ANYBODY, "Metadata", TOPIC, "hidden")
    for clock.seconds in (0, 0, 0.5, 1.5):
        with pytest.raises(AuthorizationError):
            authorizer.authorize(ANYBODY, "Fetch", TOPIC, "orders")
    assert [(each.request, each.question.name) for each in denials] == [("Fetch", "orders")] * 2


def test_the_cache_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(standard_authorizer, "CACHED_MAX", 10)
    authorizer = loaded(MetadataCache())
    for name in (*map(str, range(25)), "x" * 256):
        authorizer.allows(ANYBODY, "Fetch", TOPIC, name)
    assert [key[-1] for key in authorizer._cache] == ["20", "21", "22", "23", "24"]


@pytest.mark.parametrize("is_administrator", [False, True])
def test_reading_delayed_records_needs_a_right_on_the_cluster(is_administrator: bool) -> None:
    acls = [
        allow(Operation.READ, TOPIC, "*"),
        *[allow(Operation.ALTER, ResourceKind.CLUSTER, CLUSTER_NAME)] * is_administrator,
    ]
    metadata = MetadataCache(image_of(acls))
    caller = ANYBODY._replace(principal=acls[0].entry.principal)
    assert loaded(metadata).allows(caller, "Fetch", TOPIC, "orders")
    assert loaded(metadata).allows(caller, "Fetch", TOPIC, DELAYS_TOPIC) == is_administrator
