"""The users of a secure test cluster, and their rights."""

import asyncio
import re
import secrets
from collections.abc import Sequence
from pathlib import Path

from ottla.client.admin import Admin
from ottla.client.channels import BROKERS, brokers, call_timeout_s
from ottla.client.security.acl_roles import CLUSTER_NAME, GROUP, TOPIC, allowing_acls, handler_acls
from ottla.client.security.client_config import ClientConfig
from ottla.client.security.user_login import UserLogin
from ottla.common.secret import Secret
from ottla.errors import OttlaError
from ottla.test_cluster.loop_thread import LoopThread
from ottla.test_cluster.nodes import Nodes
from ottla.test_cluster.waiting import TimedOutError
from ottla.v1 import admin_pb2 as pb
from ottla.v1.admin_pb2_grpc import AdminServiceStub

__tracebackhide__ = True

TIMEOUT_S = 30.0
POLL_S = 0.01
_NAME = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.@-]{0,99}")
"""The name is also that of the user's files."""


class ClusterUser:
    """A user of a test cluster: its login for each kind of client, and its rights."""

    def __init__(self, login: UserLogin, folder: Path, users: ClusterUsers) -> None:
        self.name = login.user
        self._login = login
        self._users = users
        self.config_file = str(login.write_client_files(folder))
        """The value for OTTLA_CLIENT_CONFIG. NAME.properties for Java and NAME.librdkafka.conf are next to it."""

    def __repr__(self) -> str:
        return f"<User:{self.name}>"

    @property
    def password(self) -> str:
        """The password, for SCRAM-SHA-256, SCRAM-SHA-512 and PLAIN."""
        return self._login.password.reveal()

    @property
    def ca_file(self) -> str:
        """The PEM file with the CA that has signed the nodes' certificates."""
        return str(self._login.ca)

    @property
    def config(self) -> ClientConfig:
        """The first argument for Ottla's clients."""
        return ClientConfig(self._login.sdk_settings())

    @property
    def librdkafka(self) -> dict[str, str]:
        """The settings for confluent-kafka, with the addresses."""
        return self._login.librdkafka_settings()

    def allow(self, *operations: str, topic: str = "", group: str = "", cluster: bool = False) -> None:
        """Allow operations, and wait until all nodes know it.

        Args:
            operations: Such as "read" and "write".
            topic: A topic's name, or a prefix that ends with `*`.
            group: A group's id, or a prefix that ends with `*`.
            cluster: Whether the operations are allowed on the cluster.
        """
        self._users.add_rights(self._acls(operations, topic, group, cluster))

    def deny(self, *operations: str, topic: str = "", group: str = "", cluster: bool = False) -> None:
        """Deny operations, even if they are allowed. The arguments are those of `allow`."""
        acls = self._acls(operations, topic, group, cluster)
        for acl in acls:
            acl.permission = pb.ACL_PERMISSION_DENY
        self._users.add_rights(acls)

    def allow_handler(self, *topics: str, group: str) -> None:
        """Allow what an `ottla.App` needs for these topics, as `ottla acls add --handler` does."""
        self._users.add_rights(handler_acls(f"User:{self.name}", group, topics))

    def _acls(self, operations: Sequence[str], topic: str, group: str, cluster: bool) -> list[pb.Acl]:
        resources = {TOPIC: topic, GROUP: group, pb.ACL_RESOURCE_TYPE_CLUSTER: CLUSTER_NAME if cluster else ""}
        acls = []
        for kind, name in resources.items():
            if name:
                prefix = name.removesuffix("*") or name
                acls += allowing_acls(f"User:{self.name}", operations, kind, prefix, prefixed=prefix != name)
        if not acls:
            raise OttlaError('name an operation and a resource, as in allow("read", topic="orders")')
        return acls


class ClusterUsers:
    """Creates users and rights as the admin. Its methods may be called from any thread."""

    def __init__(self, thread: LoopThread, nodes: Nodes, admin: UserLogin, folder: Path) -> None:
        """Take the admin's login, with the nodes' addresses in the order of their ids, and a folder for files."""
        self._thread = thread
        self._nodes = nodes
        self._login = admin
        self._folder = folder
        self._addresses = dict(zip(nodes.ids, admin.grpc.split(","), strict=True))
        self.admin = ClusterUser(admin, folder, self)
        self._config = self.admin.config
        self._created = {admin.user: self.admin}

    def user_named(self, name: str) -> ClusterUser:
        """Return a user, and create it on first use. Raises OttlaError."""
        if not _NAME.fullmatch(name):
            raise OttlaError(f"the user name {name!r} must consist of up to 100 letters, digits and _.@-")
        if name not in self._created:
            login = self._login._replace(user=name, password=Secret(secrets.token_hex(16)))
            self._thread.run(self._create(login))
            self._created[name] = ClusterUser(login, self._folder, self)
        return self._created[name]

    def add_rights(self, acls: list[pb.Acl]) -> None:
        """Create ACLs. Raises OttlaError."""
        self._thread.run(self._add(acls))

    async def _create(self, login: UserLogin) -> None:
        async with self._admin() as admin:
            await admin.set_password(login.user, login.password.reveal())
        await self._until_all_nodes_know()

    async def _add(self, acls: list[pb.Acl]) -> None:
        async with self._admin() as admin:
            await admin.create_acls(acls)
        await self._until_all_nodes_know()

    def _admin(self) -> Admin:
        with brokers():
            return Admin(self._config)

    async def _until_all_nodes_know(self) -> None:
        """Each node decides from its own metadata, and the next line of the test may reach any of them."""
        try:
            async with asyncio.timeout(TIMEOUT_S):
                offsets = {node: await self._metadata_offset(node) for node in self._nodes.without_faults}
                newest = max(offsets.values(), default=0)
                while behind := [node for node, offset in offsets.items() if offset < newest]:
                    await asyncio.sleep(POLL_S)
                    offsets = {node: await self._metadata_offset(node) for node in behind}
        except TimeoutError:
            raise TimedOutError(f"after {TIMEOUT_S:g} s not all nodes know the new user or right") from None

    async def _metadata_offset(self, node: int) -> int:
        async with BROKERS.open(self._addresses[node], self._config) as channel:
            request = pb.GetMetadataRequest(topics=[""])
            response = await AdminServiceStub(channel).GetMetadata(request, timeout=call_timeout_s(TIMEOUT_S))
        return response.metadata_offset
