"""Neither `git add .` nor `ps` picks up a secret."""

import json
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from ottla.certificates.certificate_folder import CertificateFolder
from ottla.cli.security import users
from ottla.local.layout import write_configs
from tests.support.timeouts import LIMIT_S


@pytest.fixture
def project(tmp_path: Path) -> Path:
    if shutil.which("git") is None:
        pytest.skip("Git is not installed")
    subprocess.run(["git", "init", "-q", tmp_path], check=True)
    return tmp_path


def addable(project: Path) -> set[str]:
    command = ["git", "ls-files", "--others", "--exclude-per-directory=.gitignore"]
    return set(subprocess.run(command, cwd=project, check=True, capture_output=True, text=True).stdout.split())


def write_certificates(folder: Path) -> None:
    certificates = CertificateFolder(folder)
    certificates.create_authorities()
    certificates.create_node(1)
    certificates.create_client("anna")


@pytest.mark.parametrize("secure", [True, False])
def test_new_folders_are_ignored_as_a_whole(project: Path, secure: bool) -> None:
    write_configs(project / "data", 1, 19090, {}, secure=secure)
    write_certificates(project / "certs")
    assert addable(project) == set()


def test_other_users_cannot_read_the_settings_of_a_node(tmp_path: Path) -> None:
    (node,) = write_configs(
        tmp_path, 1, 19090, {"console.schema.registry.url": "http://u:tiger@registry"}, secure=False
    )
    assert node.config.stat().st_mode & 0o077 == 0


def test_a_project_keeps_its_own_files_and_rules(project: Path) -> None:
    (project / ".gitignore").write_bytes(b"*.tmp")
    for name in ("app.py", "scratch.tmp"):
        (project / name).touch()
    write_configs(project, 1, 19090, {}, secure=True)
    write_certificates(project)
    rules = (project / ".gitignore").read_bytes()
    write_certificates(project)
    assert (project / ".gitignore").read_bytes() == rules
    assert addable(project) == {".gitignore", "app.py", "ca.pem", "peer-ca.pem"}


def test_an_empty_working_directory_can_become_a_project(project: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (project / "new").mkdir()
    monkeypatch.chdir(project / "new")
    write_configs(Path(), 1, 19090, {}, secure=True)
    Path("app.py").touch()
    assert addable(project) == {"new/.gitignore", "new/app.py"}


@pytest.mark.parametrize("name", ["anna.toml", "#a[1]*.toml"])
def test_a_saved_client_configuration_is_ignored(project: Path, name: str) -> None:
    users._report("anna", "created", None, users._ConfigFile(project / name, users.Secret("tiger")), json=False)
    assert (project / name).read_text() == "tiger"
    assert addable(project) == {".gitignore"}


SERVER_THAT_PRINTS_ITS_TITLE = """
import json, os, psutil
from ottla.__main__ import main
from ottla.cli import server
def run(_file, assignments, _nodes):
    print(json.dumps([psutil.Process().cmdline(), assignments, dict(os.environ)]))
server._run = run
main()
"""
SECRETS = ["first.admin.password=tiger=ü", "ssl.keystore.key=" + "tiger\n" * 5000]


@pytest.mark.parametrize("options", [["--set", SECRETS[0], "--set", SECRETS[1]], [f"--set={each}" for each in SECRETS]])
def test_the_title_of_a_node_has_no_values_of_settings(options: list[str]) -> None:
    command = [sys.executable, "-c", SERVER_THAT_PRINTS_ITS_TITLE, "server", "--config", "n.toml", *options]
    done = subprocess.run(command, check=True, capture_output=True, text=True, timeout=LIMIT_S)
    title, assignments, inherited = json.loads(done.stdout)
    assert re.search("server --config n.toml --set.first.admin.password --set.ssl.keystore.key$", " ".join(title))
    assert assignments == SECRETS
    assert "tiger" not in str(inherited)
