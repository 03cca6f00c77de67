"""Certificates for the tests of TLS."""

from pathlib import Path

import pytest

from ottla.certificates.certificate_folder import CertificateFolder
from tests.support.certificates import new_certificates


@pytest.fixture
def certs(tmp_path: Path) -> CertificateFolder:
    """For the nodes 1 to 3 and the client anna."""
    return new_certificates(tmp_path / "certs")
