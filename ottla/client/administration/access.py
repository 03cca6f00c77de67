"""Requests about quotas, ACLs and users."""

from collections.abc import Mapping, Sequence

from ottla.client.administration.calls import AdminCalls
from ottla.client.errors import raise_error
from ottla.client.security.passwords import salted_credential, scram_mechanism
from ottla.v1 import admin_pb2 as pb


async def client_quotas(
    calls: AdminCalls, names: Mapping[str, str | None] | None, any_of: Sequence[str], strict: bool
) -> list[pb.ClientQuota]:
    components = [
        pb.ClientQuotaComponent(
            kind=kind, match=pb.QUOTA_MATCH_DEFAULT if name is None else pb.QUOTA_MATCH_EXACT, name=name
        )
        for kind, name in (names or {}).items()
    ]
    components += [pb.ClientQuotaComponent(kind=kind, match=pb.QUOTA_MATCH_ANY) for kind in any_of]
    request = pb.DescribeClientQuotasRequest(components=components, strict=strict)
    reply = await calls.ask(lambda stub: stub.DescribeClientQuotas, request)
    return list(reply.quotas)


async def alter_client_quotas(
    calls: AdminCalls, entity: Mapping[str, str | None], set_: Mapping[str, float] | None, unset: Sequence[str]
) -> None:
    change = pb.ClientQuotaChange(
        entity=[pb.ClientQuotaPart(kind=kind, name=name) for kind, name in entity.items()], set=set_ or {}, unset=unset
    )
    reply = await calls.ask(lambda stub: stub.AlterClientQuotas, pb.AlterClientQuotasRequest(changes=[change]))
    raise_error(reply.quotas[0])


async def users(calls: AdminCalls, names: Sequence[str]) -> list[pb.ScramUser]:
    request = pb.DescribeUserScramCredentialsRequest(users=names)
    reply = await calls.ask(lambda stub: stub.DescribeUserScramCredentials, request)
    for user in reply.users:
        raise_error(user)
    return list(reply.users)


async def set_password(
    calls: AdminCalls, user: str, password: str, mechanisms: Sequence[str], iterations: int, *, keep_sessions: bool
) -> None:
    credentials = [salted_credential(user, password, mechanism, iterations) for mechanism in mechanisms]
    await _alter_user(calls, pb.AlterUserScramCredentialsRequest(upsertions=credentials, keep_sessions=keep_sessions))


async def delete_user(calls: AdminCalls, user: str, mechanisms: Sequence[str]) -> None:
    numbers = [scram_mechanism(name) for name in mechanisms]
    numbers = numbers or [credential.mechanism for credential in (await users(calls, [user]))[0].credentials]
    deletions = [pb.ScramCredentialDeletion(user=user, mechanism=number) for number in numbers]
    await _alter_user(calls, pb.AlterUserScramCredentialsRequest(deletions=deletions))


async def _alter_user(calls: AdminCalls, request: pb.AlterUserScramCredentialsRequest) -> None:
    reply = await calls.ask(lambda stub: stub.AlterUserScramCredentials, request)
    for user in reply.users:
        raise_error(user)
