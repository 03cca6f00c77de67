"""The manifests are valid, and agree with the settings of a node. These tests need no Kubernetes cluster."""

import re
import shutil
import subprocess
from pathlib import Path

import pytest
import yaml
from kubernetes_validate import validate

from ottla.cluster.settings.endpoints import PEER, advertised, listeners, parse_voters
from ottla.cluster.settings.node_config import NodeConfig, load
from tests.integration.kubernetes.cluster import MANIFESTS
from tests.integration.kubernetes.pod_spec import (
    Resource,
    allowed_ports,
    arguments_of,
    container_of,
    environment_of,
    ports_of,
)
from tests.needs import find_program
from tests.support.tracked import ROOT

pytestmark = [pytest.mark.level("ci"), pytest.mark.needs("kubectl")]

NAMESPACE = "elsewhere"
STOP_S = 30
"""How long a node may take to stop after its wait."""


@pytest.fixture(
    scope="module", params=["", "pod-monitor", "tls", "tls one-machine", "pod-monitor tls external"], ids=repr
)
def resources(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> list[Resource]:
    """The output of kustomize with some overlays, in another namespace than the default one."""
    folder = shutil.copytree(ROOT / MANIFESTS, tmp_path_factory.mktemp("manifests"), dirs_exist_ok=True)
    path = folder / "kustomization.yaml"
    changes = {"namespace": NAMESPACE, "components": [f"overlays/{name}" for name in request.param.split()]}
    path.write_text(yaml.safe_dump(yaml.safe_load(path.read_text()) | changes))
    command = [find_program("kubectl") or "kubectl", "kustomize", str(folder)]
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (result.returncode, result.stderr) == (0, "")
    return list(yaml.safe_load_all(result.stdout))


def of_kind(resources: list[Resource], kind: str) -> list[Resource]:
    return [resource for resource in resources if resource["kind"] == kind]


def second_pod(resources: list[Resource]) -> tuple[Resource, NodeConfig]:
    """Return the pod that the StatefulSet would create for node 2, and the settings of that node."""
    template = of_kind(resources, "StatefulSet")[0]["spec"]["template"]
    labels = {**template["metadata"]["labels"], "apps.kubernetes.io/pod-index": "2"}
    spec = template["spec"] | {"nodeName": "machine-7"}
    pod = {"metadata": {"name": "ottla-2", "namespace": NAMESPACE, "labels": labels}, "spec": spec}
    config_maps = {config_map["metadata"]["name"]: config_map for config_map in of_kind(resources, "ConfigMap")}
    environment = environment_of(pod, config_maps.__getitem__, [])
    assignments = [word.removeprefix("--set=") for word in arguments_of(pod, environment)[1:]]
    return pod, load(None, environment, assignments)


@pytest.mark.parametrize("version", ["1.32", "1.34"])
def test_resources_match_the_schemas(resources: list[Resource], version: str) -> None:
    for resource in resources:
        # Its schema belongs to the Prometheus Operator.
        if resource["kind"] != "PodMonitor":
            validate(resource, version, strict=True)


def test_a_node_advertises_the_name_of_its_pod(resources: list[Resource]) -> None:
    _, config = second_pod(resources)
    endpoints = advertised(config, {}, "unused")
    assert (config.node_id, config.warnings, config.ignored_keys) == (2, (), ())
    assert parse_voters(config.controller_quorum_voters)[2] == endpoints[PEER].address
    for name, endpoint in endpoints.items():
        host = "ottla-2.example.org" if name.endswith("_EXTERNAL") else f"ottla-2.ottla-nodes.{NAMESPACE}.svc"
        assert (endpoint.host, endpoint.port) == (host, listeners(config)[name].port)


def test_the_host_is_the_machine_unless_all_pods_may_share_one(
    resources: list[Resource], request: pytest.FixtureRequest
) -> None:
    pod, config = second_pod(resources)
    expected = ("", False) if "one-machine" in request.node.name else ("machine-7", True)
    assert (config.broker_host, "affinity" in pod["spec"]) == expected


def test_the_container_and_the_policies_have_exactly_the_ports_of_a_node(resources: list[Resource]) -> None:
    pod, config = second_pod(resources)
    ports = {endpoint.port for endpoint in listeners(config).values()}
    assert set(ports_of(pod).values()) == ports
    assert allowed_ports(of_kind(resources, "NetworkPolicy")) == ports
    assert {port["port"] for service in of_kind(resources, "Service") for port in service["spec"]["ports"]} <= ports


def test_a_node_has_an_hour_to_catch_up_and_an_hour_to_wait_for_its_stop(resources: list[Resource]) -> None:
    pod, config = second_pod(resources)
    probe = container_of(pod)["startupProbe"]
    assert (probe["httpGet"]["path"], probe["periodSeconds"] * probe["failureThreshold"]) == ("/startupz", 3600)
    assert config.safe_stop_timeout_ms == 3_600_000
    assert pod["spec"]["terminationGracePeriodSeconds"] > 3600 + STOP_S


def test_the_nightly_tests_follow_every_block_of_the_page() -> None:
    source = Path(__file__).with_name("test_procedures.py").read_text(encoding="utf-8")
    page = (ROOT / "docs/operations/kubernetes.md").read_text(encoding="utf-8")
    procedures = re.findall(r"<!-- example: kubernetes/([\w-]+)/", page)
    assert len(procedures) == page.count("```") // 2, "give each block an id"
    assert [name for name in procedures if f'"{name}"' not in source] == []
