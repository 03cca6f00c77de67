"""The third-party examples in docs/guides/grpc.md: grpcurl commands and Envoy's file."""

import re
import subprocess
from collections.abc import Sequence
from pathlib import Path

import pytest

from ottla.lab.cluster import Cluster
from tests.compat.clients.programs import go
from tests.compat.messaging.programs import PAGE
from tests.compat.messaging.secure_publishers import publish_securely
from tests.timeouts import LIMIT_S
from tests.tracked import ROOT

pytestmark = [pytest.mark.level("nightly"), pytest.mark.needs("go")]

MODULE = Path(__file__).parent / "go"
GRPCURL = "github.com/fullstorydev/grpcurl/cmd/grpcurl"
ENVOY = (ROOT / "deploy/envoy/envoy.yaml").read_text("utf-8")


def test_grpcurl_publishes_and_reads_as_the_page_says(ottla_cluster: Cluster, tmp_path: Path) -> None:
    (grpcurl,) = go(MODULE, GRPCURL, tmp_path / "grpcurl")
    topic = ottla_cluster.topic()
    found = re.search(r"^```\n(grpcurl .*?)^(grpcurl .*?)^```", PAGE.read_text("utf-8"), re.MULTILINE | re.DOTALL)
    assert found
    publishes, consumes = (
        each.replace("grpcurl", grpcurl, 1)
        .replace("127.0.0.1:19091", ottla_cluster.grpc.partition(",")[0])
        .replace('"orders"', f'"{topic}"')
        for each in found.groups()
    )
    said = subprocess.run(publishes, shell=True, check=True, capture_output=True, text=True, timeout=LIMIT_S).stdout
    assert '"records": [' in said
    with subprocess.Popen(f"exec {consumes}", shell=True, stdout=subprocess.PIPE, text=True) as reader:
        assert reader.stdout is not None
        try:
            assert any('"hello"' in line for line in reader.stdout)
        finally:
            reader.kill()
    options = re.search(r"^\*\*grpcurl\*\* takes `(.*?)`", PAGE.read_text("utf-8"), re.MULTILINE)
    assert options
    secured = found[1].replace("grpcurl", grpcurl, 1).replace("-plaintext", options[1]).replace("127.0.0.1:19091", "$0")
    assert publish_securely(["sh", "-c", secured], tmp_path, "GRPC") == 1


def judged(checker: Sequence[str], text: str) -> str:
    """Validate a configuration against Envoy's protos."""
    return subprocess.run(checker, input=text, capture_output=True, text=True, timeout=LIMIT_S, check=False).stderr


def test_envoy_accepts_its_config_file(tmp_path: Path) -> None:
    """No package registry has Envoy itself, but its protos define all fields and their valid values."""
    checker = go(MODULE, "envoy.go", tmp_path / "envoy")
    assert judged(checker, ENVOY) == ""
    assert "interval_" in judged(checker, ENVOY.replace("interval:", "interval_:"))
    assert "StatPrefix" in judged(checker, ENVOY.replace("stat_prefix: ottla", 'stat_prefix: ""'))
