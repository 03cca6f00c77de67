"""`ottla certs`, with the commands of docs/operations/security.md."""

import json
import re
import shlex
import stat
import tomllib
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from cryptography import x509
from typer.testing import CliRunner, Result

from ottla import ClientConfig
from ottla.cli.main.program import app
from ottla.cluster.node.node_security import NodeSecurity
from ottla.cluster.settings.node_config import load
from tests.support.certificates import certificate_in, new_certificates
from tests.support.examples import example, examples


def certs(line: str) -> Result:
    return CliRunner().invoke(app, ["certs", *shlex.split(line)])


def test_the_commands_and_files_of_the_page_work(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    lines = re.findall(r"^ottla certs ([^#\n]*)", "".join(examples("security/certificates/")), re.MULTILINE)
    assert {line.split()[0] for line in lines} == {"create", "renew", "show"}
    for line in lines:
        assert certs(line).exit_code == 0, line
    node, client = example("security/node"), example("security/client")
    Path("node.toml").write_text(node, encoding="utf-8")
    assert set(NodeSecurity(load(Path("node.toml"), {}, [])).tls_counters) == {"GRPC", "KAFKA", "HTTP", "PEER"}
    assert ClientConfig(tomllib.loads(client)).credentials().tls is not None


def test_keys_are_private_and_existing_files_are_kept(tmp_path: Path) -> None:
    folder = tmp_path / "certs"
    assert certs(f"create --dir {folder} --nodes 1 --client anna --cluster shop").exit_code == 0
    modes = {each.name: stat.S_IMODE(each.stat().st_mode) for each in (folder, *folder.iterdir())}
    del modes[".gitignore"]
    assert modes == {"certs": 0o700, "ca.pem": 0o644, "peer-ca.pem": 0o644} | dict.fromkeys(
        ("ca.key", "peer-ca.key", "node1.pem", "peer1.pem", "client-anna.pem"), 0o600
    )
    again = certs(f"create --dir {folder} --node 1 --node 7 --client anna --json")
    assert [Path(each).name for each in json.loads(again.stdout)["written"]] == ["node7.pem", "peer7.pem"]
    assert certs(f"create --dir {folder} --node 7 --host n{{node}}.example --host 10.0.0.7").exit_code == 0
    names = {Path(each["file"]).name: each["names"] for each in json.loads(certs(f"show --dir {folder} --json").stdout)}
    assert names["peer7.pem"] == ["node-7.shop.ottla.internal"]
    assert {"n7.example", "10.0.0.7", "localhost"} < set(names["node7.pem"])


@pytest.mark.parametrize(
    ("line", "said"),
    [
        ("create --client ../x", "client name"),
        ("create --node 1 --host a:9092", "without a port"),
        ("create --node 1 --cluster Shop", "cluster name"),
        ("renew", "ca.pem does not exist"),
        ("show", "no .pem files"),
    ],
)
def test_wrong_input_is_named(tmp_path: Path, line: str, said: str) -> None:
    done = certs(f"{line} --dir {tmp_path}")
    assert (done.exit_code, said in done.stderr) == (1, True)


def test_everything_is_renewed_after_it_has_expired(tmp_path: Path) -> None:
    old = new_certificates(tmp_path, now=datetime.now(UTC) - timedelta(4000))
    old.node_file(1).chmod(0o640)
    earlier_ca = x509.load_pem_x509_certificate(old.ca.read_bytes())
    shown = certs(f"show --dir {tmp_path}")
    assert (shown.exit_code, "expired: ca.pem, client-anna.pem" in shown.stderr) == (1, True)
    assert certs(f"renew --dir {tmp_path}").exit_code == 0
    assert certs(f"show --dir {tmp_path}").exit_code == 0
    settings = [f"{key}={value}" for key, value in old.node_settings(1).items()]
    NodeSecurity(load(None, {}, [*settings, "listener.security.protocol.map=KAFKA:SSL,PEER:SSL"]))
    anna = x509.load_der_x509_certificate(certificate_in(old.create_client("anna")))
    anna.verify_directly_issued_by(earlier_ca)
    assert anna.subject.rfc4514_string() == "CN=anna"
    assert stat.S_IMODE(old.node_file(1).stat().st_mode) == 0o640
