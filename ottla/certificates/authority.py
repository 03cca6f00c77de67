"""Issues certificates: ECDSA with P-256, which every Kafka client and gRPC support, and whose handshakes are cheap."""

import ipaddress
from collections.abc import Sequence
from datetime import datetime, timedelta
from typing import NamedTuple, Self

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from ottla.certificates.key_material import PrivateKey, pem_of_certificates, pem_of_key

SERVER = (ExtendedKeyUsageOID.SERVER_AUTH,)
CLIENT = (ExtendedKeyUsageOID.CLIENT_AUTH,)
CLOCK_SKEW = timedelta(hours=1)
"""A certificate is valid from this long before it is issued, because the clocks of machines differ."""


class Validity(NamedTuple):
    """When a certificate is issued, and for how long."""

    now: datetime
    days: int

    @property
    def end(self) -> datetime:
        """When the certificate expires."""
        return self.now + timedelta(days=self.days)


class CertificateAuthority:
    """Signs certificates with the key of a root CA."""

    def __init__(self, key: PrivateKey, certificate: x509.Certificate) -> None:
        self.key = key
        self.certificate = certificate

    @classmethod
    def generate(cls, name: str, organization: str, validity: Validity) -> Self:
        """Create a CA with a new key."""
        parts = (
            x509.NameAttribute(NameOID.ORGANIZATION_NAME, organization),
            x509.NameAttribute(NameOID.COMMON_NAME, name),
        )
        key = ec.generate_private_key(ec.SECP256R1())
        return cls(key, _self_signed(key, x509.Name(parts), validity))

    @property
    def organization(self) -> str:
        """The organization in the CA's subject; empty if it has none."""
        attributes = self.certificate.subject.get_attributes_for_oid(NameOID.ORGANIZATION_NAME)
        return str(attributes[0].value) if attributes else ""

    def extend_validity(self, validity: Validity) -> None:
        """Replace the CA's certificate. Key and subject stay, so that both certificates accept all that it signs."""
        self.certificate = _self_signed(self.key, self.certificate.subject, validity)

    def issue(
        self, name: str, hosts: Sequence[str], usages: Sequence[x509.ObjectIdentifier], validity: Validity
    ) -> bytes:
        """Return a new key and its certificate as PEM, with `hosts` as the subject alternative names."""
        key = ec.generate_private_key(ec.SECP256R1())
        builder = (
            _builder(key, x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)]), validity, is_ca=False)
            .issuer_name(self.certificate.subject)
            .add_extension(x509.ExtendedKeyUsage(usages), critical=False)
            .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(self.key.public_key()), critical=False)
        )
        if hosts:
            builder = builder.add_extension(x509.SubjectAlternativeName(map(_general_name, hosts)), critical=False)
        return pem_of_key(key) + pem_of_certificates([builder.sign(self.key, hashes.SHA256())])


def _self_signed(key: PrivateKey, subject: x509.Name, validity: Validity) -> x509.Certificate:
    return _builder(key, subject, validity, is_ca=True).issuer_name(subject).sign(key, hashes.SHA256())


def _builder(key: PrivateKey, subject: x509.Name, validity: Validity, *, is_ca: bool) -> x509.CertificateBuilder:
    usage = x509.KeyUsage(
        digital_signature=True,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=is_ca,
        crl_sign=is_ca,
        encipher_only=False,
        decipher_only=False,
    )
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(validity.now - CLOCK_SKEW)
        .not_valid_after(validity.end)
        .add_extension(x509.BasicConstraints(ca=is_ca, path_length=0 if is_ca else None), critical=True)
        .add_extension(usage, critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
    )


def _general_name(host: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(host))
    except ValueError:
        return x509.DNSName(host)
