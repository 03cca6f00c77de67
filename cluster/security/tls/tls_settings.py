"""The `ssl.*` settings of a node, with Kafka's names."""

from typing import Annotated

import msgspec
from msgspec import Meta, Struct

from ottla.certificates.pem_sources import PemSources
from ottla.common.secret import Secret

SECRET_TEXT = "text, which is never shown"
"""The title of a setting of type `Secret`; the documentation shows it as the allowed values."""


class TlsSettings(Struct, frozen=True, kw_only=True, rename=lambda name: name.replace("_", ".")):
    """Configures TLS for the client listeners, or with `listener.name.<name>.` for one listener."""

    ssl_keystore_location: Annotated[
        str, Meta(description="A PEM file with the private key and certificate chain (node certificate first).")
    ] = ""
    ssl_key_location: Annotated[
        str, Meta(description="A PEM file with the private key, if it is not in `ssl.keystore.location`.")
    ] = ""
    ssl_certificate_location: Annotated[
        str, Meta(description="A PEM file with the certificate chain, if it is not in `ssl.keystore.location`.")
    ] = ""
    ssl_keystore_key: Annotated[Secret, Meta(title=SECRET_TEXT, description="The private key itself, as PEM.")] = (
        Secret()
    )
    ssl_keystore_certificate_chain: Annotated[
        Secret, Meta(title=SECRET_TEXT, description="The certificate chain itself, as PEM.")
    ] = Secret()
    ssl_key_password: Annotated[
        Secret, Meta(title=SECRET_TEXT, description="The password of an encrypted private key.")
    ] = Secret()
    ssl_keystore_type: Annotated[str, Meta(pattern="^(PEM)$", description="JKS and PKCS12 are not supported.")] = "PEM"
    ssl_truststore_location: Annotated[
        str, Meta(description="A PEM file with the root CAs whose client certificates are accepted.")
    ] = ""
    ssl_truststore_certificates: Annotated[str, Meta(description="These CAs themselves, as PEM.")] = ""
    ssl_truststore_type: Annotated[str, Meta(pattern="^(PEM)$", description="JKS and PKCS12 are not supported.")] = (
        "PEM"
    )
    ssl_client_auth: Annotated[
        str,
        Meta(
            pattern="^(none|requested|required)$",
            description="Whether clients must present a certificate. With `requested`, a client without one is "
            "`User:ANONYMOUS`. As in Kafka, a SASL_SSL listener uses this "
            "setting only in the form `listener.name.<name>.ssl.client.auth`.",
        ),
    ] = "none"
    ssl_enabled_protocols: Annotated[
        str,
        Meta(
            pattern=r"^ *TLSv1\.[23]( *, *TLSv1\.[23])? *$",
            title="`TLSv1.2`, `TLSv1.3` or both",
            description="The versions of TLS that a listener accepts. The peer listener must accept `TLSv1.3`.",
        ),
    ] = "TLSv1.2,TLSv1.3"
    ssl_cipher_suites: Annotated[
        str,
        Meta(
            description="Comma-separated IANA names of the cipher suites that a listener accepts. Empty means all "
            "supported suites: the TLS 1.3 suites, and ECDHE with AES-GCM or ChaCha20."
        ),
    ] = ""
    ssl_principal_mapping_rules: Annotated[
        str,
        Meta(
            description="Maps the subject of a client certificate to a user name: comma-separated "
            "`RULE:pattern/replacement/[LU]` and `DEFAULT`. The first rule that matches the whole subject applies. If "
            "none matches, the client is refused."
        ),
    ] = "DEFAULT"

    def pem_sources(self) -> PemSources:
        """Return where the key and the certificates are. Raises CertificateError."""
        fields = msgspec.structs.fields(TlsSettings)
        return PemSources({field.encode_name: getattr(self, field.name) for field in fields})
