"""Stands in for the cluster's DNS and for kube-proxy: a Service's name resolves to its ready endpoints."""

import socket
import struct
import time
from collections import defaultdict
from contextlib import suppress

from tests.integration.kubernetes.control_plane import CORE, NAMESPACE, KubernetesApi

EXTERNAL_DOMAIN = "example.org"
"""The domain in which each load balancer has the name of its Service."""
HEADER_BYTES = 12
TYPE_A = 1
RESPONSE, NO_SUCH_NAME = 0x8580, 3
NAME_OF_QUESTION = 0xC000 + HEADER_BYTES


class ClusterDns:
    """Answers queries from the EndpointSlices that the real controller writes.

    cache_s: how long an answer is repeated, even if the pod has been replaced. kubeadm sets 30 s in CoreDNS.
    """

    def __init__(self, api: KubernetesApi, listener: socket.socket) -> None:
        """listener: a UDP socket on port 53, with a timeout."""
        self.cache_s = 0.0
        self._cache: dict[str, tuple[float, list[str]]] = {}
        self._api = api
        self._listener = listener
        self._addresses: dict[str, list[str]] = {}

    def update_names(self) -> None:
        """Read the current endpoints."""
        types = {
            service["metadata"]["name"]: service["spec"]["type"] for service in self._api.items(f"{CORE}/services")
        }
        addresses: dict[str, list[str]] = defaultdict(list)
        for endpoint_slice in self._api.items(f"/apis/discovery.k8s.io/v1/namespaces/{NAMESPACE}/endpointslices"):
            service = endpoint_slice["metadata"]["labels"]["kubernetes.io/service-name"]
            domain = f"{service}.{NAMESPACE}.svc.cluster.local"
            for endpoint in endpoint_slice["endpoints"] or ():
                names = [domain]
                if "hostname" in endpoint:
                    names.append(f"{endpoint['hostname']}.{domain}")
                if types.get(service) == "LoadBalancer":
                    names.append(f"{service}.{EXTERNAL_DOMAIN}")
                for name in names if endpoint["conditions"]["ready"] else ():
                    addresses[name] += endpoint["addresses"]
        self._addresses = dict(addresses)

    def answer_query(self) -> None:
        """Answer the next query, or return at the socket's timeout."""
        with suppress(TimeoutError):
            query, sender = self._listener.recvfrom(512)
            self._listener.sendto(self._response(query), sender)

    def _resolve(self, name: str) -> list[str]:
        if name not in self._cache or self._cache[name][0] <= time.monotonic():
            self._cache[name] = time.monotonic() + self.cache_s, self._addresses.get(name, [])
        return self._cache[name][1]

    def _response(self, query: bytes) -> bytes:
        labels, position = [], HEADER_BYTES
        while length := query[position]:
            labels.append(query[position + 1 : position + 1 + length].decode().lower())
            position += 1 + length
        addresses = self._resolve(".".join(labels))
        (query_type,) = struct.unpack_from(">H", query, position + 1)
        answers = [
            struct.pack(">HHHIH4s", NAME_OF_QUESTION, TYPE_A, 1, 0, 4, socket.inet_aton(address))
            for address in addresses
            if query_type == TYPE_A
        ]
        header = query[:2] + struct.pack(">5H", RESPONSE | (0 if addresses else NO_SUCH_NAME), 1, len(answers), 0, 0)
        return header + query[HEADER_BYTES : position + 5] + b"".join(answers)
