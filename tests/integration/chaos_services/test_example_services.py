"""The services of examples/chaos get the right verdicts, from a test that runs in their compose project."""

import json
import re
import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest

from tests.integration.operations.compose import ROOT, Compose, alone, build, docker
from tests.support.examples import example

pytestmark = [pytest.mark.level("nightly"), pytest.mark.needs("docker", "java", "linux"), pytest.mark.timeout(1100)]

HERE, EXAMPLE = Path(__file__).parent, ROOT / "examples/chaos"
PROJECT = "ottla-test-services"
STAND_INS = {"MAVEN_IMAGE": "java", "JAVA_IMAGE": "java", "POSTGRES_IMAGE": "postgres"}


def copy_java_and_maven(folder: Path) -> None:
    """Copy this machine's installations for java.Dockerfile. Their links, such as to the certificates, become files."""
    about = subprocess.check_output(["mvn", "--batch-mode", "--version"], encoding="utf-8")
    for name, label in {"java": "runtime", "maven": "Maven home"}.items():
        (home,) = re.findall(f"{label}: (.+)", about)
        shutil.copytree(home, folder / name, ignore=shutil.ignore_patterns("jmods", "src.zip"))


@pytest.fixture(autouse=True)
def images(monkeypatch: pytest.MonkeyPatch) -> None:
    build(Compose(PROJECT))
    with alone("image"), tempfile.TemporaryDirectory() as context:
        copy_java_and_maven(Path(context))
        for variable, name in STAND_INS.items():
            image = f"ottla-stand-in-{name}"
            docker("build", "--network", "host", "--tag", image, "--file", str(HERE / f"{name}.Dockerfile"), context)
            monkeypatch.setenv(variable, image)


def container_states() -> dict[str, str]:
    """Return the state of each container of the project, by its id."""
    listing = docker(
        "ps", "--all", "--filter", f"label=com.docker.compose.project={PROJECT}", "--format", "{{.ID}} {{.State}}"
    )
    return dict(map(str.split, listing.splitlines()))


@pytest.mark.parametrize(
    ("service", "mistake", "anomalies"),
    [("payments", "not-idempotent", {"duplicate-effect"}), ("billing", "none", set())],
    ids=["not-idempotent", "correct"],
)
def test_a_service_gets_its_verdict_and_keeps_its_containers(
    service: str, mistake: str, anomalies: set[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("MISTAKE", mistake)
    file, overlay = EXAMPLE / "compose.yaml", ROOT / "deploy/compose/chaos.yml"
    compose = Compose(PROJECT, file=file, directory=EXAMPLE)
    with_overlay = Compose(PROJECT, file=file, overrides=[overlay], directory=EXAMPLE)
    with alone(PROJECT):
        try:
            compose("up", "--detach", "--build", service)
            containers = container_states()
            command = "chaos", "run", f"{service}.toml", "--yes", "--out", "/report"
            with_overlay("run", "--rm", "-T", "--volume", f"{tmp_path}:/report", *command, code=1 if anomalies else 0)
            verdict = json.loads((tmp_path / "verdict.json").read_bytes())
            assert {anomaly["name"] for anomaly in verdict["anomalies"]} == anomalies
            assert container_states() == dict.fromkeys(containers, "running")
        finally:
            compose("down", "--volumes", "--timeout", "0", "--remove-orphans")


def test_the_compose_file_of_the_guide_finds_a_mistake_with_one_command(tmp_path: Path) -> None:
    text, command = example("chaos/services/compose"), example("chaos/services/run").removeprefix("docker compose ")
    file, override = tmp_path / "compose.yaml", tmp_path / "override.json"
    file.write_text(text, encoding="utf-8")
    image = {"context": str(EXAMPLE / "billing"), "network": "host", "args": ["MAVEN_IMAGE", "JAVA_IMAGE"]}
    billing = {"build": image, "environment": {"MISTAKE": "commit-first"}}
    override.write_text(json.dumps({"services": {"billing": billing}}), encoding="utf-8")
    # The guide's scenario would wait for Kafka's default session timeout again and again.
    shutil.copy(EXAMPLE / "billing.toml", tmp_path)
    compose = Compose(PROJECT, file=file, overrides=[override], directory=tmp_path)
    assert b"docker.sock" not in compose("config")
    with alone(PROJECT):
        try:
            # An earlier checkout may have left its image.
            compose("build", "billing")
            output = compose(*command.split(), "--yes", code=1)
            assert b"never reached `invoices`" in output
            assert b"did not exist" not in output
            verdict = json.loads((tmp_path / "chaos-report/verdict.json").read_bytes())
            # After a pause or a cut, an instance that has committed first also sends its last results too late.
            assert {anomaly["name"] for anomaly in verdict["anomalies"]} - {"effect-order"} == {"unhandled"}
            assert sorted(container_states().values()) == ["exited", "running", "running", "running"]
        finally:
            compose("down", "--volumes", "--timeout", "0", "--remove-orphans")
