"""Derives a container's environment, arguments and ports from a pod, as the kubelet does."""

import re
from base64 import b64decode
from collections.abc import Callable, Mapping
from typing import Any

Resource = dict[str, Any]
"""An object of the Kubernetes API, or a part of one."""


def container_of(pod: Resource) -> Resource:
    """Return the pod's only container."""
    container: Resource
    (container,) = pod["spec"]["containers"]
    return container


def environment_of(pod: Resource, config_map: Callable[[str], Resource], secrets: list[Resource]) -> dict[str, str]:
    """Return the container's variables. config_map: returns the ConfigMap with a name."""
    container, metadata = container_of(pod), pod["metadata"]
    fields = {"metadata.name": metadata["name"], "metadata.namespace": metadata["namespace"]}
    fields["spec.nodeName"] = pod["spec"]["nodeName"]
    fields |= {f"metadata.labels['{name}']": value for name, value in metadata["labels"].items()}
    environment: dict[str, str] = {}
    secret_data = {secret["metadata"]["name"]: secret["data"] for secret in secrets}
    for source in container["envFrom"]:
        if "configMapRef" in source:
            environment |= config_map(source["configMapRef"]["name"])["data"]
        elif (name := source["secretRef"]["name"]) in secret_data or not source["secretRef"].get("optional"):
            environment |= {key: b64decode(value).decode() for key, value in secret_data[name].items()}
    for variable in container["env"]:
        environment[variable["name"]] = fields[variable["valueFrom"]["fieldRef"]["fieldPath"]]
    return environment


def arguments_of(pod: Resource, environment: Mapping[str, str]) -> list[str]:
    """Return the container's arguments with each $(NAME) replaced. Raises KeyError for an unknown variable."""
    return [re.sub(r"\$\((\w+)\)", lambda match: environment[match[1]], word) for word in container_of(pod)["args"]]


def ports_of(pod: Resource) -> dict[str, int]:
    """Return the container's ports by name."""
    return {port["name"]: port["containerPort"] for port in container_of(pod)["ports"]}


def allowed_ports(policies: list[Resource]) -> set[int]:
    """Return the ports that these NetworkPolicies open to any source."""
    return {port["port"] for policy in policies for rule in policy["spec"]["ingress"] for port in rule["ports"]}
