"""Hands a key to OpenSSL."""

import ssl
import time
from pathlib import Path

import pytest

from ottla.certificates.key_material import KeyMaterial
from ottla.certificates.pem_sources import PemSources
from tests.support.certificates import new_certificates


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
