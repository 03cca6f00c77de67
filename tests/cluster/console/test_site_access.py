"""The decisions about sessions, handovers and callers without a login."""

from contextlib import nullcontext

import msgspec
import pytest

from ottla.cluster.console.site import session_table
from ottla.cluster.console.site.errors import ConsoleDeniedError
from ottla.cluster.console.site.open_access import AnonymousAccess
from ottla.cluster.console.site.session_table import HANDOVER_PERIOD_MS, ConsoleSession, SessionTable
from ottla.cluster.node.node_security import NodeSecurity
from ottla.cluster.security.caller import ANONYMOUS, Caller
from ottla.cluster.settings.endpoints import listeners
from ottla.cluster.settings.node_config import NodeConfig

NOW_MS = 1_700_000_000_000


def new_session(user: str = "anna") -> ConsoleSession:
    return ConsoleSession.of_login(user, b"", "HTTP", NOW_MS)


def test_a_handover_works_once_and_not_for_long() -> None:
    session = new_session()
    handover = session.offer_handover(NOW_MS)
    assert session.secret not in handover
    assert session.use_handover(handover, NOW_MS + 3 * HANDOVER_PERIOD_MS) is None
    used = session.use_handover(handover, NOW_MS + 2 * HANDOVER_PERIOD_MS)
    assert used is not None
    assert session.merged_with(used).use_handover(handover, NOW_MS) is None
    assert used.use_handover(used.offer_handover(NOW_MS), NOW_MS) is not None


def test_a_handover_cannot_be_forged_or_extended() -> None:
    session = new_session()
    name, expires_ms, proof = session.offer_handover(NOW_MS).split(".")
    foreign = new_session().offer_handover(NOW_MS).rpartition(".")[2]
    for false in (f"{name}.{int(expires_ms) + 1}.{proof}", f"{name}.{expires_ms}.{foreign}", f"{name}.².é", name):
        assert session.use_handover(false, NOW_MS) is None


def test_a_node_that_has_missed_a_logout_does_not_bring_the_session_back() -> None:
    table, session = SessionTable(), new_session()
    ended = msgspec.structs.replace(session, has_ended=True)
    for each in (session, ended, session):
        table.merge_session(each)
    assert (known := table.find_session(session.session_id)) is not None
    assert known.session == ended


def test_one_user_cannot_push_out_the_sessions_of_others(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(session_table, "SESSIONS_MAX", 4)
    monkeypatch.setattr(session_table, "SESSIONS_PER_USER_MAX", 2)
    table, sessions = SessionTable(), [new_session(user) for user in "abbbbbcd"]
    for each in sessions[:6]:
        table.merge_session(each)
    assert [each.user for each in sessions if table.find_session(each.session_id)] == list("abb")
    for each in sessions[6:]:
        table.merge_session(each)
    assert [each.user for each in sessions if table.find_session(each.session_id)] == list("bbcd")


@pytest.mark.parametrize(
    ("others", "protocols", "client", "is_admitted"),
    [
        ("GRPC://0.0.0.0:1", "", "10.0.0.9", True),
        ("GRPC://10.0.0.1:1", "", "10.0.0.9", True),
        ("GRPC://127.0.0.1:1", "", "127.0.0.1", True),
        ("GRPC://127.0.0.1:1", "", "10.0.0.9", False),
        ("GRPC://192.168.0.1:1", "", "10.0.0.9", False),
        ("GRPC://0.0.0.0:1,KAFKA://0.0.0.0:2", "GRPC:SASL_PLAINTEXT", "127.0.0.1", False),
        ("GRPC://0.0.0.0:1,GRPC_LOCAL://127.0.0.1:2", "GRPC:SASL_PLAINTEXT", "10.0.0.9", False),
        ("KAFKA://0.0.0.0:2", "", "10.0.0.9", True),
        ("KAFKA://0.0.0.0:2", "KAFKA:SASL_PLAINTEXT", "10.0.0.9", False),
    ],
)
def test_a_caller_without_a_login_gets_no_more_than_over_grpc(
    others: str, protocols: str, client: str, is_admitted: bool
) -> None:
    config = NodeConfig(
        listeners=f"HTTP://0.0.0.0:8,PEER://127.0.0.1:9,{others}",
        listener_security_protocol_map=protocols,
        allow_insecure_listeners=True,
    )
    access = AnonymousAccess(listeners(config), NodeSecurity(config).listeners)
    with nullcontext() if is_admitted else pytest.raises(ConsoleDeniedError):
        access.admit_anonymous(Caller(ANONYMOUS, client, "", "HTTP"), "10.0.0.1")
