"""The errors of a login."""

from ottla.errors import ErrorCode, OttlaError


class LoginFailedError(OttlaError):
    """The client has not proved its identity. The message goes to the client and never repeats its input."""

    code = ErrorCode.SASL_AUTHENTICATION_FAILED

    def __init__(self, message: str, *, reason: str = "", principal: str = "") -> None:
        """The audit log gets `reason`, which may say more than the client's `message`.

        Give `principal` only for a user that exists, because people type their password as the name by mistake.
        """
        super().__init__(message)
        self.reason = reason or message
        self.principal = principal


class InvalidTokenError(LoginFailedError):
    """The bearer token is not valid."""

    def __init__(self, problem: str) -> None:
        super().__init__(f"Authentication failed: the token is invalid: {problem}", reason=problem)


class UnsupportedMechanismError(LoginFailedError):
    """The listener does not offer the mechanism that the client has chosen."""

    code = ErrorCode.UNSUPPORTED_SASL_MECHANISM


class IllegalSaslStateError(LoginFailedError):
    """The client has sent a request that is not allowed at this point of its login."""

    code = ErrorCode.ILLEGAL_SASL_STATE


class LoginUnavailableError(OttlaError):
    """The node cannot check a login at the moment. This says nothing about the credentials."""

    code = ErrorCode.BROKER_NOT_AVAILABLE
    retriable = True
    retry_after_ms = 500


def invalid_credentials(user: str, *, exists: bool) -> LoginFailedError:
    """Return the error for a wrong password or an unknown user. The client cannot tell them apart."""
    return LoginFailedError(
        "Authentication failed: Invalid username or password",
        reason="wrong password" if exists else "unknown user",
        principal=f"User:{user}" if exists else "",
    )
