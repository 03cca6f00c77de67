"""Messages do not show the fields that suffice for a login."""

from ottla.wire.messages.alter_user_scram_credentials import AlterUserScramCredentialsRequest, ScramCredentialUpsertion
from ottla.wire.messages.sasl_authenticate import SaslAuthenticateRequest, SaslAuthenticateResponse


def test_repr_and_str_hide_passwords_and_tokens() -> None:
    for message in (
        SaslAuthenticateRequest(auth_bytes=b"canary"),
        SaslAuthenticateResponse(auth_bytes=b"canary"),
        AlterUserScramCredentialsRequest(upsertions=(ScramCredentialUpsertion(salted_password=b"canary"),)),
    ):
        assert "canary" not in f"{message!r} {message}"
