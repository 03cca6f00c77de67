"""DescribeUserScramCredentials and AlterUserScramCredentials (KIP-554)."""

from ottla.cluster.event_loop.yield_budget import collect_in_pieces, map_in_pieces
from ottla.cluster.listeners.kafka.request import Client, error_fields
from ottla.cluster.services.scram_users import DescribedUser, RequestedCredential, ScramUserService
from ottla.errors import OttlaError
from ottla.kraft.metadata.errors import Refusal
from ottla.wire.codec import encoded
from ottla.wire.messages import alter_user_scram_credentials as alter
from ottla.wire.messages import describe_user_scram_credentials as describe


class KafkaScramUsers:
    """Translates the requests for SCRAM credentials of the Kafka protocol for the service."""

    def __init__(self, users: ScramUserService) -> None:
        self._users = users

    async def describe_users(
        self, client: Client, request: describe.DescribeUserScramCredentialsRequest
    ) -> describe.DescribeUserScramCredentialsResponse:
        """Answer DescribeUserScramCredentials. There may be thousands of users, so they are encoded in pieces."""
        try:
            users = await self._users.describe_users([user.name for user in request.users or ()])
        except OttlaError as error:
            return describe.DescribeUserScramCredentialsResponse(error_code=error.code, error_message=str(error))
        results = (encoded(_described(user), client.api_version, True) for user in users)
        return describe.DescribeUserScramCredentialsResponse(results=await collect_in_pieces(results))

    async def alter_users(
        self, client: Client, request: alter.AlterUserScramCredentialsRequest
    ) -> alter.AlterUserScramCredentialsResponse:
        """Answer AlterUserScramCredentials with one result for each user."""
        credentials = await map_in_pieces(
            request.deletions, lambda deletion: RequestedCredential(deletion.name, deletion.mechanism)
        )
        credentials += await map_in_pieces(
            request.upsertions,
            lambda upsertion: RequestedCredential(
                upsertion.name, upsertion.mechanism, upsertion.iterations, upsertion.salt, upsertion.salted_password
            ),
        )
        try:
            outcomes = await self._users.alter_users(client.caller, credentials, None)
        except OttlaError as error:
            outcomes = dict.fromkeys((credential.user for credential in credentials), Refusal.of(error))
        return alter.AlterUserScramCredentialsResponse(
            results=await collect_in_pieces(
                alter.AlterUserScramCredentialsResult(user=user, **error_fields(refusal))
                for user, refusal in outcomes.items()
            )
        )


def _described(user: DescribedUser) -> describe.DescribeUserScramCredentialsResult:
    return describe.DescribeUserScramCredentialsResult(
        user=user.name,
        **error_fields(user.error),
        credential_infos=tuple(
            describe.CredentialInfo(mechanism=mechanism, iterations=iterations)
            for mechanism, iterations in user.iterations.items()
        ),
    )
