"""Administration of ACLs, users and quotas."""

from collections.abc import Mapping, Sequence

from ottla.client.admin_base import AdminBase, raise_error
from ottla.client.security.acl_roles import acl_operation
from ottla.client.security.passwords import ITERATIONS_MIN, MECHANISMS, salted_credential, scram_mechanism
from ottla.v1 import admin_pb2 as pb


class SecurityAdmin(AdminBase):
    """Methods of `Admin` for ACLs, users and quotas."""

    async def client_quotas(
        self, names: Mapping[str, str | None] | None = None, *, any_of: Sequence[str] = (), strict: bool = False
    ) -> list[pb.ClientQuota]:
        """Return the quotas of matching entities, by default of all.

        Args:
            names: Exact names by kind, such as `{"user": "ann"}`. The name None stands for the default quota.
            any_of: Kinds that match any name.
            strict: Exclude entities that also have a kind that was not requested.
        """
        components = [
            pb.ClientQuotaComponent(
                kind=kind, match=pb.QUOTA_MATCH_DEFAULT if name is None else pb.QUOTA_MATCH_EXACT, name=name
            )
            for kind, name in (names or {}).items()
        ]
        components += [pb.ClientQuotaComponent(kind=kind, match=pb.QUOTA_MATCH_ANY) for kind in any_of]
        request = pb.DescribeClientQuotasRequest(components=components, strict=strict)
        reply = await self._ask(lambda stub, timeout: stub.DescribeClientQuotas(request, timeout=timeout))
        return list(reply.quotas)

    async def alter_client_quotas(
        self, entity: Mapping[str, str | None], *, set_: Mapping[str, float] | None = None, unset: Sequence[str] = ()
    ) -> None:
        """Set and unset the quotas of an entity, atomically.

        Args:
            entity: Names by kind, such as `{"user": "ann", "client-id": None}`. None is the default for users or
                clients without their own quota.
            set_: The new values: producer_byte_rate and consumer_byte_rate, in bytes per second on each node;
                request_percentage; controller_mutation_rate, in partitions per second. An entity such as `{"ip":
                "10.0.0.7"}` has only connection_creation_rate, in connections per second.
            unset: The keys to remove, so that their defaults apply.
        """
        change = pb.ClientQuotaChange(
            entity=[pb.ClientQuotaPart(kind=kind, name=name) for kind, name in entity.items()],
            set=set_ or {},
            unset=unset,
        )
        request = pb.AlterClientQuotasRequest(changes=[change])
        reply = await self._ask(lambda stub, timeout: stub.AlterClientQuotas(request, timeout=timeout))
        raise_error(reply.quotas[0])

    async def acls(self, matching: pb.Acl | None = None) -> list[pb.Acl]:
        """Return ACLs.

        Args:
            matching: A filter, whose empty fields match every value; by default all ACLs match.
        """
        request = pb.DescribeAclsRequest(filter=matching)
        return list((await self._ask(lambda stub, timeout: stub.DescribeAcls(request, timeout=timeout))).acls)

    async def create_acls(self, acls: Sequence[pb.Acl]) -> None:
        """Create ACLs; existing ones stay.

        Args:
            acls: The ACLs. `ottla.client.security.acl_roles` returns the usual ones.
        """
        request = pb.CreateAclsRequest(acls=acls)
        await self._ask(lambda stub, timeout: stub.CreateAcls(request, timeout=timeout))

    async def delete_acls(self, filters: Sequence[pb.Acl]) -> list[pb.Acl]:
        """Delete the ACLs that match any of the filters, and return them.

        Args:
            filters: ACLs whose empty fields match every value. A filter without fields matches all.
        """
        request = pb.DeleteAclsRequest(filters=filters)
        return list((await self._ask(lambda stub, timeout: stub.DeleteAcls(request, timeout=timeout))).acls)

    async def explain_access(
        self, principal: str, operation: str, kind: pb.AclResourceType.ValueType, name: str, *, host: str = ""
    ) -> pb.ExplainAccessResponse:
        """Return whether a principal may perform an operation, and which ACL or setting decides.

        Args:
            principal: The principal, such as "User:ann".
            operation: The operation, such as "read".
            kind: The type of the resource.
            name: The name of the resource.
            host: The client's IP address. Without it, only ACLs for all hosts count.

        Raises:
            ValueError: The operation is unknown.
        """
        request = pb.ExplainAccessRequest(
            principal=principal, host=host, operation=acl_operation(operation), resource_type=kind, resource_name=name
        )
        return await self._ask(lambda stub, timeout: stub.ExplainAccess(request, timeout=timeout))

    async def users(self, names: Sequence[str] = ()) -> list[pb.ScramUser]:
        """Return users with their SCRAM mechanisms.

        Args:
            names: The users; by default all.

        Raises:
            BrokerError: One of them does not exist.
        """
        request = pb.DescribeUserScramCredentialsRequest(users=names)
        reply = await self._ask(lambda stub, timeout: stub.DescribeUserScramCredentials(request, timeout=timeout))
        for user in reply.users:
            raise_error(user)
        return list(reply.users)

    async def set_password(
        self,
        user: str,
        password: str,
        *,
        mechanisms: Sequence[str] = tuple(MECHANISMS),
        iterations: int = ITERATIONS_MIN,
    ) -> None:
        """Create a user, or replace its password.

        Args:
            user: The user's name.
            password: The password. Only its salted hash is sent.
            mechanisms: The SCRAM mechanisms that get this password.
            iterations: The rounds of the hash, from 4096 to 16384.

        Raises:
            ValueError: An argument is invalid.
        """
        credentials = [salted_credential(user, password, mechanism, iterations) for mechanism in mechanisms]
        await self._alter_user(pb.AlterUserScramCredentialsRequest(upsertions=credentials))

    async def delete_user(self, user: str, *, mechanisms: Sequence[str] = ()) -> None:
        """Delete a user's credentials. Its ACLs stay.

        Args:
            user: The user's name.
            mechanisms: The SCRAM mechanisms; by default all.
        """
        numbers = [scram_mechanism(name) for name in mechanisms]
        numbers = numbers or [credential.mechanism for credential in (await self.users([user]))[0].credentials]
        deletions = [pb.ScramCredentialDeletion(user=user, mechanism=number) for number in numbers]
        await self._alter_user(pb.AlterUserScramCredentialsRequest(deletions=deletions))

    async def _alter_user(self, request: pb.AlterUserScramCredentialsRequest) -> None:
        reply = await self._ask(lambda stub, timeout: stub.AlterUserScramCredentials(request, timeout=timeout))
        for user in reply.users:
            raise_error(user)
