"""The files of `ottla local init --secure`."""

import random
import re
import tomllib
from pathlib import Path

import pytest
from cryptography import x509
from typer.testing import CliRunner

from ottla.cli.main.program import app
from ottla.client.security.client_settings import security_properties
from ottla.client.security.user_login import UserLogin, toml_text
from ottla.cluster.settings.node_config import load
from ottla.cluster.settings.security_protocols import insecure_listeners
from ottla.common.secret import Secret
from ottla.local.cluster import LocalCluster
from ottla.local.layout import write_configs
from ottla.local.ports import free_base_port
from tests.support.tracked import ROOT


def init(folder: Path, *, secure: bool) -> LocalCluster:
    return LocalCluster.init(folder, nodes=1, base_port=free_base_port(1, random.Random()), secure=secure)


def test_a_secure_cluster_has_no_insecure_listener_and_denies_by_default(tmp_path: Path) -> None:
    one, other = (init(tmp_path / name, secure=True) for name in "ab")
    config = load(one.node(1).config, {}, ())
    assert insecure_listeners(config) == {}
    assert (config.authorizer_class_name, config.allow_everyone_if_no_acl_found) == ("standard", False)
    assert not config.lab_enable
    assert one.security.password_file.read_text() != other.security.password_file.read_text()


def test_an_insecure_cluster_is_not_started_as_if_it_were_secure(tmp_path: Path) -> None:
    cluster = init(tmp_path, secure=False)
    try:
        done = CliRunner().invoke(app, ["local", "up", "--secure", "--dir", str(tmp_path)])
    finally:
        assert cluster.down() == []
    assert (done.exit_code, "without --secure" in done.stderr) == (1, True)


def test_special_characters_of_a_password_survive() -> None:
    password = 'a"b\\c =#;ü😀'
    login = UserLogin("anna", Secret(password), Path("ca.pem"), "node:9090")
    assert tomllib.loads(toml_text(login.sdk_settings()))["sasl.password"] == password
    assert security_properties(login.java_settings())["sasl.password"] == password


def test_the_data_of_a_secure_cluster_is_private_in_a_public_folder(tmp_path: Path) -> None:
    tmp_path.chmod(0o755)
    data = load(init(tmp_path, secure=True).node(1).config, {}, ()).log_dir
    assert (tmp_path / data).stat().st_mode & 0o077 == 0


@pytest.mark.parametrize(
    "name",
    [
        "docker-compose.yml",
        "deploy/compose/monitoring.yml",
        "ottla/cli/handlers/template/compose.yaml",
        "docs/operations/compose.md",
    ],
)
def test_insecure_containers_publish_their_ports_only_on_loopback(name: str) -> None:
    text = (ROOT / name).read_text(encoding="utf-8").replace("${OTTLA_HOST:-127.0.0.1}", "127.0.0.1")
    assert set(re.findall(r"""(?:- |-p |")([\d.]+:)?\d{4,5}:\d{4,5}\b""", text)) == {"127.0.0.1:"}


@pytest.mark.parametrize("host", ["[::]", "0.0.0.0", ""])
def test_a_listener_on_all_addresses_is_reached_at_names_of_its_certificate(tmp_path, monkeypatch, host):
    monkeypatch.setattr("socket.gethostname", lambda: "laptop")
    (node,) = write_configs(
        tmp_path, 1, 20000, {"listeners": f"GRPC://{host}:20001,PEER://127.0.0.1:20101"}, secure=True
    )
    certificate = x509.load_pem_x509_certificate((tmp_path / "certs/node1.pem").read_bytes())
    names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert node.grpc == "127.0.0.1:20001"
    assert {"127.0.0.1", "laptop"} <= {str(name.value) for name in names}
