"""The settings of a node for logins, the first administrator and the audit log."""

from typing import Annotated

from msgspec import Meta

from ottla.cluster.security.tls.tls_settings import SECRET_TEXT, TlsSettings
from ottla.common.secret import Secret


class LoginSettings(TlsSettings, frozen=True, kw_only=True, rename=lambda name: name.replace("_", ".")):
    """Adds the keys for authentication and auditing to those for TLS. They have Kafka's names where Kafka has them."""

    sasl_enabled_mechanisms: Annotated[
        str,
        Meta(
            description="Comma-separated [mechanisms](../guides/authentication.md) of SASL listeners: SCRAM-SHA-256, "
            "SCRAM-SHA-512, PLAIN, OAUTHBEARER. Empty: both SCRAM mechanisms, PLAIN on SASL_SSL, and OAUTHBEARER if a "
            "JWKS is set. On gRPC and HTTP, SCRAM or PLAIN enables Basic auth, and OAUTHBEARER enables Bearer."
        ),
    ] = ""
    sasl_server_max_receive_size: Annotated[
        int,
        Meta(
            ge=1024,
            le=1 << 20,
            description="The largest request of a Kafka client before its login. Kafka's default is 524288.",
        ),
    ] = 32 << 10
    sasl_server_login_timeout_ms: Annotated[
        int, Meta(ge=10, description="A Kafka or gRPC client without a login after this time is disconnected.")
    ] = 10_000
    connections_max_reauth_ms: Annotated[
        int,
        Meta(
            ge=0,
            le=2**53,
            description="A Kafka client must log in again within this time (KIP-368), or it is disconnected. With 0, "
            "only the expiry of its token ends a session.",
        ),
    ] = 0
    connection_failed_authentication_delay_ms: Annotated[
        int, Meta(ge=0, le=2**31 - 1, description="A failed login is answered this long after its check began.")
    ] = 100
    max_failed_logins_per_ip: Annotated[
        int,
        Meta(
            ge=1,
            description="How many logins from one address may fail per second, over all listeners. Above that, the "
            "logins of that address wait.",
        ),
    ] = 20
    sasl_oauthbearer_jwks_endpoint_url: Annotated[
        str, Meta(description="The public keys of the identity provider: an `https://` or `file:///` URL of a JWKS.")
    ] = ""
    sasl_oauthbearer_expected_issuer: Annotated[
        str, Meta(description="The `iss` claim that tokens must have. Required with a JWKS.")
    ] = ""
    sasl_oauthbearer_expected_audience: Annotated[
        str, Meta(description="Comma-separated values, one of which must be in the `aud` claim. Required with a JWKS.")
    ] = ""
    sasl_oauthbearer_sub_claim_name: Annotated[str, Meta(description="The claim that has the user's name.")] = "sub"
    sasl_oauthbearer_clock_skew_seconds: Annotated[
        int, Meta(ge=0, le=3600, description="How far the clocks of the node and of the provider may differ.")
    ] = 30
    sasl_oauthbearer_jwks_endpoint_refresh_ms: Annotated[
        int, Meta(ge=10, description="How often the JWKS is read. A removed key works for at most this long.")
    ] = 3_600_000
    sasl_oauthbearer_jwks_endpoint_retry_backoff_max_ms: Annotated[
        int, Meta(ge=10, description="How long a node waits to reread the JWKS after a failure or an unknown key id.")
    ] = 10_000
    first_admin_name: Annotated[
        str,
        Meta(
            pattern=r"^[^:\x00-\x1f]{1,255}$",
            description="The name of the [first user](../guides/authentication.md#the-first-administrator). Add it to "
            "`super.users`, too.",
        ),
    ] = "admin"
    first_admin_password: Annotated[
        Secret,
        Meta(
            title=SECRET_TEXT, description="The first user's password. It is ignored once the cluster has had a user."
        ),
    ] = Secret()
    first_admin_password_location: Annotated[
        str, Meta(description="A file with that password. It is read only if the cluster has never had a user.")
    ] = ""
    allow_security_removal: Annotated[
        bool,
        Meta(
            description="Whether a node that last ran with logins or an authorizer may "
            "[start without them](../guides/authentication.md#removing-logins-or-the-authorizer). Set it for one start."
        ),
    ] = False
    audit_log_destination: Annotated[
        str,
        Meta(
            pattern="^(auto|file|topic|none)$",
            description="Where the [audit log](../guides/authentication.md#audit-log) goes. "
            "`topic` is `__audit_log`. `auto` is "
            "`file` on a node with TLS, SASL or an authorizer, and `none` otherwise.",
        ),
    ] = "auto"
    audit_log_location: Annotated[
        str, Meta(description="The file of the audit log. Empty: `audit/audit.log` in the data directory.")
    ] = ""
    audit_log_max_bytes: Annotated[
        int, Meta(ge=4096, description="The size at which that file is renamed and a new one begins.")
    ] = 32 << 20
    audit_log_kept_files: Annotated[int, Meta(ge=1, le=1000, description="How many renamed files are kept.")] = 4
