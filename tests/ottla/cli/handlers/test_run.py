"""`ottla run`: processes that serve an app and shut down cleanly."""

import os
import re
import signal
import urllib.error
import urllib.request

import pytest

from ottla.test_cluster.cluster import Cluster
from tests.ottla.cli.handlers.conftest import Service
from tests.support.timeouts import LIMIT_S

pytestmark = pytest.mark.level("ci")

APP = """
import contextlib, os, pathlib, time
import ottla

def note(name, text):
    with pathlib.Path(name).open("a") as file:
        file.write(text + "\\n")

@contextlib.asynccontextmanager
async def lifespan():
    if pathlib.Path("deadly").exists():
        pathlib.Path("deadly").unlink()
        os._exit(3)
    note("began", str(os.getpid()))
    yield
    note("ended", str(os.getpid()))

app = ottla.App("GROUP", lifespan=lifespan)

@app.listen("TOPIC")
def handle(value: str) -> None:
    if value == "slow":
        note("slow", "begun")
        time.sleep(1)
    note("handled", value)
"""


@pytest.fixture
def topic(service: Service, ottla_cluster: Cluster) -> str:
    """The topic that the service's app listens to."""
    topic, group = ottla_cluster.topic(partitions=2), ottla_cluster.group()
    source = APP.replace("GROUP", group).replace("TOPIC", topic)
    (service.folder / "worker.py").write_text(source)
    return topic


@pytest.mark.level("nightly")
def test_a_running_handler_comes_to_its_end(service: Service, ottla_cluster: Cluster, topic: str) -> None:
    process = service.run("worker:app")
    ottla_cluster.send(topic, ["slow"])
    service.until(lambda: "begun" in service.text("slow"))
    assert service.stop(process) == 0
    assert service.text("handled") == "slow\n"
    assert "INFO    ottla: process" in service.text("said")


def test_a_process_ends_in_order_after_two_sigterms(service: Service, ottla_cluster: Cluster, topic: str) -> None:
    """systemd sends one to every process of a service, and `ottla run` passes its own on."""
    module = service.folder / "worker.py"
    module.write_text(module.read_text().replace("    yield\n", "    yield\n    os.kill(os.getpid(), 15)\n"))
    process = service.run("worker:app")
    ottla_cluster.send(topic, ["good"])
    service.until(lambda: service.text("handled") == "good\n")
    assert service.stop(process) == 0
    assert service.text("ended") == service.text("began")


@pytest.mark.level("nightly")
def test_a_process_that_dies_is_replaced(service: Service, ottla_cluster: Cluster, topic: str) -> None:
    (service.folder / "deadly").touch()
    process = service.run("worker", "--workers", "2")
    service.until(lambda: len(service.text("began").split()) == 2)
    assert "a process has ended (exit code 3); restarting in 0.5 s" in service.text("said")
    ottla_cluster.send(topic, ["good"])
    service.until(lambda: service.text("handled") == "good\n")
    assert service.stop(process) == 0
    assert len(service.text("ended").split()) == 2


def page(service: Service, name: str) -> tuple[int, str]:
    """Return the status and the text of a page of `ottla run --http`."""
    address = re.search(r"http://\S+", service.text("said"))
    if address is None:
        return 0, ""
    try:
        with urllib.request.urlopen(f"{address[0]}/{name}") as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as error:
        with error:
            return error.code, error.read().decode()
    except urllib.error.URLError:
        return 0, ""


def handled(service: Service) -> int:
    """Return how many records the handler has processed, in all processes."""
    found = re.search(r"ottla_app_records_processed_total{.*} (\d+)", page(service, "metrics")[1])
    return int(found[1]) if found else 0


@pytest.mark.level("nightly")
def test_health_and_metrics_are_those_of_all_processes(service: Service, ottla_cluster: Cluster, topic: str) -> None:
    process = service.run("worker", "--workers", "2", "--http", "127.0.0.1:0")
    service.until(lambda: page(service, "readyz")[0] == 200)
    ottla_cluster.send(topic, [(f"customer {number}", "good") for number in range(20)])
    service.until(lambda: handled(service) == 20)
    processes = [int(each) for each in service.text("began").split()]
    os.kill(processes[0], signal.SIGSTOP)
    service.until(lambda: "a process has not responded" in page(service, "readyz")[1])
    assert handled(service) == 20
    os.kill(processes[0], signal.SIGCONT)
    service.until(lambda: page(service, "readyz")[0] == 200)
    for each in processes:
        os.kill(each, signal.SIGKILL)
    service.until(lambda: page(service, "readyz")[0] == 503)
    assert page(service, "livez")[0] == 200
    service.until(lambda: page(service, "readyz")[0] == 200)
    # Records that the killed processes had not committed are handled again.
    service.until(lambda: handled(service) == len(service.text("handled").splitlines()))
    assert service.stop(process) == 0


@pytest.mark.level("nightly")
def test_processes_end_in_order_when_the_one_that_has_started_them_is_killed(service: Service, topic: str) -> None:
    process = service.run("worker", "--workers", "2")
    service.until(lambda: len(service.text("began").split()) == 2)
    process.send_signal(signal.SIGKILL)
    process.wait(LIMIT_S)
    service.until(lambda: len(service.text("ended").split()) == 2)


@pytest.mark.level("nightly")
def test_a_changed_module_is_served_again(service: Service, ottla_cluster: Cluster, topic: str) -> None:
    module = service.folder / "worker.py"
    source = module.read_text()
    process = service.run("worker", "--reload")
    service.until(lambda: service.text("began") != "")
    module.write_text("def half(:")
    service.until(lambda: "SyntaxError" in service.text("said"))
    module.write_text(source.replace('note("handled", value)', 'note("handled", value.upper())'))
    ottla_cluster.send(topic, ["new"])
    service.until(lambda: service.text("handled") == "NEW\n")
    assert service.stop(process) == 0
    assert "worker.py changed, restarting" in service.text("said")
