"""A new password ends the sessions of its user, unless the change keeps them."""

from unittest.mock import Mock

import pytest

import ottla
from ottla.cluster.security.authentication.login import Login
from ottla.cluster.security.authentication.sessions import OpenSessions
from ottla.wire.messages.alter_user_scram_credentials import AlterUserScramCredentialsRequest
from tests.cluster.security.authentication.logins_lab import WallLoopClock
from tests.cluster.security.authorization.secured import BOOTSTRAP, EVERYTHING, secured_node
from tests.cluster.security.authorization.test_acl_apis import upsertion

pytestmark = pytest.mark.virtual_time


@pytest.mark.parametrize(
    ("changes", "ends"),
    [
        ("end", True),
        ("keep", False),
        ("kafka", False),
        ("end keep", True),
        ("end kafka", True),
        ("keep kafka keep", False),
        ("delete end", True),
    ],
)
async def test_sessions_end_also_at_a_node_that_sees_all_changes_at_once(changes, ends):
    async with secured_node() as node, ottla.Admin(BOOTSTRAP) as admin:
        await node.add_acls(*EVERYTHING)
        sessions, holders = OpenSessions(WallLoopClock()), {"anna": Mock(), "bob": Mock()}
        for user, holder in holders.items():
            await admin.set_password(user, "first")
            sessions.open_session(holder, Login.of_user(user))
        old = node.broker.image.scram_credentials
        for change in changes.split():
            if change == "kafka":
                await node.call(AlterUserScramCredentialsRequest(upsertions=(upsertion("anna"),)))
            elif change == "delete":
                await admin.delete_user("anna")
            else:
                await admin.set_password("anna", "second", keep_sessions=change == "keep")
        new = node.broker.image.scram_credentials
        assert new["anna"] != old["anna"]
        sessions.users_changed(old, new)
        assert [holder.end_session.call_count for holder in holders.values()] == [ends, 0]
