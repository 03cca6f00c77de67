"""Hands a key and a truststore to OpenSSL."""

import ssl
import time
from pathlib import Path

import pytest
from cryptography import x509

from ottla.certificates.errors import CertificateError
from ottla.certificates.key_material import KeyMaterial
from ottla.certificates.pem_sources import PemSources
from tests.support.certificates import certificate_in, new_certificates


@pytest.mark.needs("linux")
def test_a_key_is_written_to_no_folder_with_any_build_of_python(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A pod's root file system is read-only."""
    texts = PemSources({"ssl.keystore.location": str(new_certificates(tmp_path).node_file(1))}).read_pems()
    context, loaded = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), []
    monkeypatch.setattr(context, "load_cert_chain", lambda path: loaded.append(Path(path).read_bytes()))
    monkeypatch.delattr("os.memfd_create", raising=False)
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path / "missing"))
    material = KeyMaterial(texts, time.time())
    material.load_into(context)
    assert loaded == [material.key_pem + material.chain_pem]


def trusting(pem: str, days_later: int = 0) -> KeyMaterial:
    texts = PemSources({"ssl.truststore.certificates": pem}).read_pems()
    return KeyMaterial(texts, time.time() + days_later * 86400)


@pytest.mark.filterwarnings("error")
def test_a_truststore_may_have_a_root_with_a_negative_serial_number(tmp_path: Path) -> None:
    der = certificate_in(new_certificates(tmp_path).ca)
    root = x509.load_der_x509_certificate(der)
    serial = root.serial_number.to_bytes(root.serial_number.bit_length() // 8 + 1)
    material = trusting(ssl.DER_cert_to_PEM_cert(der.replace(serial, b"\x80" + serial[1:], 1)))
    assert material.trusted == [(root.not_valid_before_utc.timestamp(), root.not_valid_after_utc.timestamp())]


def test_a_truststore_that_is_damaged_or_has_expired_is_refused(tmp_path: Path) -> None:
    der = certificate_in(new_certificates(tmp_path).ca)
    whole, damaged = ssl.DER_cert_to_PEM_cert(der), ssl.DER_cert_to_PEM_cert(der[:-40])
    for pem in (damaged, whole + damaged, damaged + whole, whole + whole.replace("M", "*", 1), whole.replace("M", "ü")):
        with pytest.raises(CertificateError, match="damaged certificate"):
            trusting(pem)
    with pytest.raises(CertificateError, match="expired on"):
        trusting(whole, days_later=50_000)
