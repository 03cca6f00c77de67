"""`.ci/release` builds the files of a release from a commit."""

import json
import subprocess
import venv
from pathlib import Path

import pytest

from ottla import __version__
from tests.integration.operations.quickstart import follow_quickstart
from tests.support.tracked import copy_tracked

pytestmark = pytest.mark.level("nightly")

BUILD_S = 600
NAME = f"ottla-{__version__}"
WHEEL = f"{NAME}-py3-none-any.whl"
PACKAGES = {WHEEL, f"{NAME}.tar.gz", "constraints.txt"}
TRIMMED_LIBRARIES = """
import zstandard
from ottla.console_worker.messages.cel_filter import CelFilter
print(zstandard.decompress(zstandard.compress(b"zstd")), CelFilter("key.matches('^eu')").is_true_for({"key": "eu-1"}))
"""


def run(folder: Path, *command: str, umask: int = 0o022) -> str:
    done = subprocess.run(
        command, cwd=folder, umask=umask, capture_output=True, text=True, timeout=BUILD_S, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def verified_files(dist: Path) -> set[str]:
    return {line.removesuffix(": OK") for line in run(dist, "sha256sum", "--check", "SHA256SUMS").splitlines()}


def released_image(checkout: Path) -> str:
    """Build a release, load its image from the archive, and return its name."""
    run(checkout, ".ci/release")
    archive = f"{NAME}-image-{run(checkout, 'docker', 'version', '--format', '{{.Server.Arch}}').strip()}.tar.gz"
    assert verified_files(checkout / "dist") == {*PACKAGES, archive}
    return run(checkout, "docker", "load", "--quiet", "--input", f"dist/{archive}").split()[-1]


@pytest.fixture
def checkout(tmp_path: Path) -> Path:
    """A repository whose only commit has the files of this working tree."""
    folder = tmp_path / "checkout"
    copy_tracked(folder)
    run(folder, "git", "init")
    run(folder, "git", "add", ".")
    run(folder, "git", "-c", "user.name=Test", "-c", "user.email=test@example.org", "commit", "--message", "Release")
    return folder


def test_two_checkouts_give_the_same_packages(checkout: Path, tmp_path: Path) -> None:
    run(checkout, ".ci/release", "--no-image")
    other = tmp_path / "other"
    run(tmp_path, "git", "clone", str(checkout), str(other), umask=0o077)
    run(other, ".ci/release", "--no-image", umask=0o077)
    assert verified_files(checkout / "dist") == PACKAGES
    assert (other / "dist" / "SHA256SUMS").read_text() == (checkout / "dist" / "SHA256SUMS").read_text()


def test_uncommitted_changes_are_refused(checkout: Path) -> None:
    (checkout / "ottla" / "forgotten.py").touch()
    with pytest.raises(AssertionError, match=r"commit or remove these changes\s+\?\? ottla/forgotten\.py"):
        run(checkout, ".ci/release", "--no-image")


def test_the_wheel_runs_the_demo_in_an_empty_folder(checkout: Path, tmp_path: Path) -> None:
    run(checkout, ".ci/release", "--no-image")
    programs, empty = tmp_path / "venv" / "bin", tmp_path / "empty"
    venv.create(programs.parent, with_pip=True)
    empty.mkdir()
    # With PYTHONPATH, a checkout could supply what the wheel lacks.
    alone = ("env", "-u", "PYTHONPATH")
    run(checkout / "dist", *alone, f"{programs}/pip", "install", "--constraint", "constraints.txt", WHEEL)
    assert "failover took" in run(empty, *alone, f"{programs}/ottla", "demo")
    assert list(empty.iterdir()) == []


@pytest.mark.needs("docker", "compose-v2")
def test_the_image_runs_the_quickstart(checkout: Path) -> None:
    follow_quickstart(checkout, released_image(checkout))


@pytest.mark.needs("docker")
def test_the_image_has_the_user_of_existing_volumes_and_working_libraries(checkout: Path) -> None:
    image = released_image(checkout)
    assert json.loads(run(checkout, "docker", "image", "inspect", image))[0]["Config"]["User"] == "999"
    start = ("docker", "run", "--rm", "--network", "none", "--entrypoint")
    assert run(checkout, *start, "id", image) == "uid=999(ottla) gid=999(ottla) groups=999(ottla),0(root)\n"
    assert run(checkout, *start, "stat", image, "--format", "%u:%g %a", "/var/lib/ottla") == "999:0 770\n"
    assert run(checkout, *start, "python", image, "-c", TRIMMED_LIBRARIES) == "b'zstd' True\n"


@pytest.mark.needs("docker")
def test_the_image_of_a_clone_with_a_strict_umask_is_readable(checkout: Path, tmp_path: Path) -> None:
    clone = tmp_path / "clone"
    run(tmp_path, "git", "clone", str(checkout), str(clone), umask=0o077)
    image = run(clone, "docker", "build", "--quiet", "--network", "host", ".").strip()
    start = ("docker", "run", "--rm", "--network", "none")
    assert __version__ in run(clone, *start, image, "--version")
    folders = ("/etc/ottla", "/opt/ottla", "/usr/local", "/usr/share/ottla")
    assert run(clone, *start, "--entrypoint", "find", image, *folders, "-not", "-readable") == ""
