"""Commands with a value above 16 MiB, in a bucket of SeaweedFS."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from ottla.testing import Cluster
from tests.support.timeouts import LIMIT_S

pytestmark = [pytest.mark.level("nightly"), pytest.mark.needs("seaweedfs")]


def test_produce_and_consume(ottla_cluster: Cluster, bucket_url: str, tmp_path: Path) -> None:
    def ottla(command: str, data: bytes = b"") -> bytes:
        arguments = [sys.executable, "-m", "ottla", *command.split()]
        environment = {**os.environ, "OTTLA_CLIENT_CONFIG": str(file)}
        return subprocess.check_output(arguments, input=data, env=environment, timeout=LIMIT_S)

    topic, file, lines = ottla_cluster.topic(), tmp_path / "client.toml", b"0123456789" * 1_700_000 + b"\nsmall\n"
    file.write_text(f'"bootstrap.servers" = "{ottla_cluster.grpc}"\n"claim.check.url" = "{bucket_url}"\n')
    ottla(f"produce {topic}", lines)
    assert ottla(f"consume {topic} --from-beginning --exit") == lines
    kafka = f"kafka-console-consumer --bootstrap-server {ottla_cluster.kafka} --topic {topic}"
    assert ottla(f"{kafka} --from-beginning --max-messages 2") == lines
