"""The permissions table lists exactly the requests that are served."""

from ottla.cluster.security.authorization.requirements import REQUIRED
from ottla.v1 import admin_pb2, groups_pb2, log_pb2, messaging_pb2
from ottla.wire.api_keys import ApiKey


def test_each_request_of_both_listeners_has_its_rights() -> None:
    apis = {each.name.title().replace("_", "") for each in ApiKey}
    calls = {
        method.name
        for file in (admin_pb2, groups_pb2, log_pb2, messaging_pb2)
        for service in file.DESCRIPTOR.services_by_name.values()
        for method in service.methods
    }
    assert apis | calls == {name for name in REQUIRED if not name.startswith("/")}
