"""Clients, apps and commands on Windows, with nodes on this machine. Each test runs in an imitation and under Wine."""

import json
import re
import signal
import subprocess
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import IO

import pytest

from ottla.common.platforms import NODES_NEED_UNIX
from ottla.test_cluster.cluster import Cluster
from tests.platforms.pythons import Python, imitation_of, install_for_wine
from tests.support.timeouts import LIMIT_S

UNDER_WINE = [pytest.mark.level("nightly"), pytest.mark.needs("wine")]
only_wine = pytest.mark.parametrize("windows", [pytest.param("wine", marks=UNDER_WINE)], indirect=True)

NODE_COMMANDS = (
    "server",
    "demo",
    "local up",
    "local status",
    "bench failover",
    "chaos run",
    "chaos scenarios",
    "simulate",
    "quorum recover",
    "users recover admin",
    "acls recover --principal User:admin",
)
COMMANDS = """
import sys
from ottla.cli.main.program import main

sys.stderr = sys.stdout
for line in sys.argv[1:]:
    sys.argv = ["ottla", *line.split()]
    try:
        main()
    except SystemExit as end:
        print("failed" if end.code else "succeeded")
"""
IMPORTS = """
import importlib, pkgutil

for package in "app cli client database dead_letters object_store payloads retries testing topic_files".split():
    for module in pkgutil.walk_packages(importlib.import_module(f"ottla.{package}").__path__, f"ottla.{package}."):
        # Testcontainers would look for Docker, and the others start nodes.
        starting = ("ottla.cli.chaos.", "ottla.cli.bench.failover", "ottla.cli.demo.run", "ottla.cli.demo.watch")
        if not module.name.startswith(("ottla.testing.container", *starting)):
            importlib.import_module(module.name)
"""
CLIENTS = """
import asyncio, sys
import ottla

topic, large = sys.argv[1], bytes(range(256)) * 8192
config = ottla.ClientConfig({"bootstrap.servers": sys.argv[2], "claim.check.url": sys.argv[3]})

async def produce():
    async with ottla.Producer(config) as producer:
        await (await producer.send(topic, large))

asyncio.run(produce())
with ottla.sync.Producer(config) as producer:
    producer.send(topic, b"small")
with ottla.sync.Consumer(config, group_id=topic, auto_offset_reset="earliest") as consumer:
    consumer.subscribe([topic])
    values = []
    while len(values) < 2:
        values += [record.value for record in consumer.poll(1)]
    consumer.commit()
assert values == [large, b"small"]
with ottla.sync.State(topic, config, allow_expiry=True) as state:
    state.update(b"key", lambda _: ottla.Change(large).send(topic, b"timer", delay="1h"))
    assert state.get(b"key") == large
"""
CLIENT_CERTIFICATE = """
import pathlib, ssl, time
from ottla.certificates.key_material import KeyMaterial
from ottla.certificates.pem_sources import PemText, PemTexts
from ottla.common.secret import Secret

pem = PemText("ann", pathlib.Path("ottla-certs/client-ann.pem").read_bytes())
KeyMaterial(PemTexts(pem, pem, None, Secret()), time.time()).load_into(ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))
"""
APP = """
import asyncio, pathlib
import ottla

app = ottla.App("TOPIC")

@app.listen("TOPIC")
async def handle(value: str) -> None:
    print("began", value, flush=True)
    while not pathlib.Path("finish").exists():
        await asyncio.sleep(0.02)

if __name__ == "__main__":
    app.run()
"""


@pytest.fixture(scope="session")
def wine(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Python]:
    python = install_for_wine(tmp_path_factory.mktemp("wine"))
    # Wine's server ends with its last program, and takes seconds to start again.
    with python.start("-uc", "print('started'); input()") as idle:
        read_until(idle.stdout, "started")
        yield python


@pytest.fixture(params=["imitation", pytest.param("wine", marks=UNDER_WINE)])
def windows(request: pytest.FixtureRequest, tmp_path: Path) -> Python:
    python: Python = request.getfixturevalue("wine") if request.param == "wine" else imitation_of("win32")
    return python._replace(folder=tmp_path)


def read_until(stream: IO[bytes] | None, pattern: str) -> re.Match[str]:
    assert stream is not None
    seen = ""
    while line := stream.readline().decode():
        if match := re.search(pattern, line):
            return match
        seen += line
    raise AssertionError(f"the program has ended without {pattern!r}: {seen}")


def write_app(windows: Python, cluster: Cluster) -> tuple[Python, str]:
    topic = cluster.topic()
    (windows.folder / "app.py").write_text(APP.replace("TOPIC", topic))
    cluster.send(topic, ["first"])
    return windows.with_variables(OTTLA_BOOTSTRAP=cluster.grpc), topic


def interrupt_handler(program: subprocess.Popen[bytes], finish: Path) -> None:
    """Press Ctrl-C while a handler runs, let it finish, and expect a clean exit. Wine turns SIGINT into Ctrl-C."""
    program.send_signal(signal.SIGINT)
    finish.touch()
    _, errors = program.communicate(timeout=LIMIT_S)
    assert program.returncode == 0, errors.decode()
    assert b"Traceback" not in errors


def test_the_modules_of_clients_and_commands_import() -> None:
    imitation_of("win32").run("-c", IMPORTS)


def test_commands_that_need_a_node_name_docker_and_wsl(windows: Python) -> None:
    lines = windows.run("-c", COMMANDS, *NODE_COMMANDS).decode().splitlines()
    assert lines == [f"ottla: {NODES_NEED_UNIX}", "failed"] * len(NODE_COMMANDS)


def test_embedded_can_be_imported_and_refuses_to_start(windows: Python) -> None:
    program = "from ottla import *\ntry: Embedded().start()\nexcept OttlaError as error: print(error)"
    assert windows.run("-c", program).decode().strip() == NODES_NEED_UNIX


def test_a_new_project_passes_its_tests_and_skips_those_that_need_nodes(windows: Python) -> None:
    windows.ottla("new", "shop")
    (windows.folder / "shop/test_case.py").write_text(
        "from ottla.testing import OttlaTestCase\nclass Case(OttlaTestCase):\n    def test_it(self): pass\n"
    )
    python = windows._replace(folder=windows.folder / "shop").with_variables(PYTEST_DISABLE_PLUGIN_AUTOLOAD="1")
    output = python.run("-m", "pytest", "-p", "ottla").decode()
    assert "3 passed, 2 skipped" in output
    assert f"ottla: 1 skipped, because {NODES_NEED_UNIX}" in output


def test_clients_produce_and_consume_also_through_a_folder(windows: Python, ottla_cluster: Cluster) -> None:
    topic, drive = ottla_cluster.topic(), "" if "OTTLA_TEST_PLATFORM" in windows.environment else "/Z:"
    windows.run("-c", CLIENTS, topic, ottla_cluster.grpc, f"file://{drive}{windows.folder}/values")
    assert list(ottla_cluster.committed(topic).values()) == [2]
    assert list(windows.folder.glob(f"values/{topic}/**/*"))


def test_commands_keep_bytes_and_write_utf8(windows: Python, ottla_cluster: Cluster) -> None:
    topic, windows = ottla_cluster.topic(), windows.with_variables(OTTLA_BOOTSTRAP=ottla_cluster.grpc)
    # cp1252 lacks the first value. In text mode, Windows takes \x1a as the end of the input.
    values = ["注文".encode(), b"\x1a\xff\r!"]
    windows.ottla("produce", topic, stdin=b"".join(value + b"\r\n" for value in values))
    assert [record.value for record in ottla_cluster.read(topic, 2)] == values
    assert windows.ottla("consume", topic, "--from-beginning", "-n", "2") == b"\n".join([*values, b""])
    assert "注文" in windows.run("-c", COMMANDS, "topics describe 注文").decode()


def test_ctrl_c_lets_the_handler_of_an_app_finish(windows: Python, ottla_cluster: Cluster) -> None:
    windows, topic = write_app(windows, ottla_cluster)
    with windows.start("app.py") as app:
        read_until(app.stdout, "began first")
        interrupt_handler(app, windows.folder / "finish")
    assert list(ottla_cluster.committed(topic).values()) == [1]


@only_wine
def test_ottla_run_serves_with_workers_and_reloads(windows: Python, ottla_cluster: Cluster) -> None:
    windows, topic = write_app(windows, ottla_cluster)
    with windows.start("-m", "ottla", "run", "app", "--workers", "2", "--reload", "--http", "127.0.0.1:0") as run:
        url = read_until(run.stderr, r"http://\S+")[0]
        read_until(run.stdout, "began first")
        with urllib.request.urlopen(f"{url}/livez", timeout=LIMIT_S) as response:
            assert json.load(response)["live"]
        source = windows.folder / "app.py"
        source.write_text(source.read_text().replace("began", "changed").replace('"finish"', '"finish again"'))
        (windows.folder / "finish").touch()
        read_until(run.stderr, "app.py changed, restarting")
        ottla_cluster.send(topic, ["second"])
        assert read_until(run.stdout, r"changed (\w+)")[1] == "second"
        interrupt_handler(run, windows.folder / "finish again")
    assert list(ottla_cluster.committed(topic).values()) == [2]


@only_wine
def test_ottla_run_reports_an_app_that_cannot_be_loaded(windows: Python) -> None:
    with windows.start("-m", "ottla", "run", "missing") as run:
        _, errors = run.communicate(timeout=LIMIT_S)
    assert (run.returncode, len(errors.splitlines())) == (2, 1), errors.decode()


@only_wine
def test_a_closed_output_is_no_failure(windows: Python, ottla_cluster: Cluster) -> None:
    topic = ottla_cluster.topic()
    ottla_cluster.send(topic, ["record"])
    with windows.start("-m", "ottla", "consume", topic, "--from-beginning", "--bootstrap", ottla_cluster.grpc) as run:
        run.stdout.close()
        assert run.wait(LIMIT_S) == 0


@only_wine
@pytest.mark.ottla(secure=True)
def test_commands_work_on_a_secure_cluster(windows: Python, ottla_cluster: Cluster) -> None:
    admin, topic = ottla_cluster.user("admin"), ottla_cluster.topic()
    ottla_cluster.send(topic, ["record"])
    # Editors of Windows may write a byte order mark.
    (windows.folder / "admin.toml").write_text(
        f'"bootstrap.servers" = "{ottla_cluster.grpc}"\n"ssl.truststore.location" = \'Z:{admin.ca_file}\'\n'
        f'"sasl.username" = "admin"\n"sasl.password" = "{admin.password}"\n',
        "utf-8-sig",
        newline="\r\n",
    )
    windows = windows.with_variables(OTTLA_CLIENT_CONFIG="admin.toml")
    commands = [
        *("health", "cluster check", "cluster describe", "quorum describe", "topics list", f"topics describe {topic}"),
        *(f"offsets {topic}", "groups list", "transactions list", "users list"),
        *("acls add --allow User:ann --operation read --topic *", "certs create --client ann", "certs show"),
        *(
            f"kafka-topics --list --bootstrap-server {ottla_cluster.kafka}",
            "bench produce --records 100",
            "users create ann --generate --save-config ann.toml",
        ),
    ]
    output = windows.run("-c", COMMANDS, *commands, "acls list").decode()
    assert output.splitlines().count("succeeded") == len(commands) + 1, output
    assert "admin.toml" not in output, "* was replaced by file names"


@only_wine
def test_a_client_loads_its_certificate(windows: Python) -> None:
    windows.ottla("certs", "create", "--client", "ann")
    windows.run("-c", CLIENT_CERTIFICATE)
