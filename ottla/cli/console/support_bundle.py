"""Collects the files of a support bundle, and writes them as an archive."""

import io
import os
import tarfile
from pathlib import Path

import msgspec

from ottla.cli import waits
from ottla.cli.console.api_client import ConsoleApiClient, ConsoleRefusalError, ConsoleUnreachableError
from ottla.cluster.console.history.messages import NodeSupportFiles
from ottla.common.clock import real_time

VIEWS = ("overview", "history", "topics", "groups", "clients", "quorum", "failovers", "events?limit=1000")
TIMEOUT_S = 15.0
FOLDER = "ottla-report"


class _BundledBroker(msgspec.Struct):
    node_id: int
    condition: str


class _BundledBrokers(msgspec.Struct):
    brokers: list[_BundledBroker]


class SupportBundle:
    """The files of one bundle. nodes: those whose files it has. missing: the reason for each part that it lacks."""

    def __init__(self, client: ConsoleApiClient) -> None:
        self._client = client
        self._files: dict[str, bytes] = {}
        self.nodes: list[int] = []
        self.missing: dict[str, str] = {}

    def collect_files(self) -> None:
        """Ask for all parts. Raises OttlaError if not even the list of nodes is available."""
        brokers_json = self._client.get_json("/brokers", TIMEOUT_S)
        self._files["brokers.json"] = msgspec.json.format(brokers_json)
        cluster = msgspec.json.decode(brokers_json, type=_BundledBrokers)
        with waits.progress_bar("collecting", len(VIEWS) + len(cluster.brokers)) as advance:
            for view in VIEWS:
                name = f"{view.partition('?')[0]}.json"
                if body := self._get_part(name, f"/{view}"):
                    self._files[name] = msgspec.json.format(body)
                advance(1)
            for node_id, condition in map(msgspec.structs.astuple, cluster.brokers):
                if condition == "unreachable":
                    self.missing[f"node {node_id}"] = "it does not answer; add its log file yourself"
                elif body := self._get_part(f"node {node_id}", f"/support/{node_id}"):
                    self._add_node(node_id, msgspec.json.decode(body, type=NodeSupportFiles))
                advance(1)
        self._files["missing.json"] = msgspec.json.format(msgspec.json.encode(self.missing))

    def _get_part(self, part: str, path: str) -> bytes:
        try:
            return self._client.get_json(path, TIMEOUT_S)
        except (ConsoleRefusalError, ConsoleUnreachableError) as error:
            self.missing[part] = str(error)
            return b""

    def _add_node(self, node_id: int, files: NodeSupportFiles) -> None:
        self.nodes.append(node_id)
        texts = {
            "settings.txt": "".join(f"{key}={value}\n" for key, value in sorted(files.settings.items())),
            "metrics.txt": files.metrics,
            "log.txt": "".join(f"{line}\n" for line in files.log_lines),
        }
        self._files |= {f"node{node_id}/{name}": text.encode() for name, text in texts.items()}

    def write_archive(self, path: Path) -> None:
        """Write a new file that only its owner can read. Raises OSError, also if the file exists."""
        created = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
        with os.fdopen(created, "wb") as file, tarfile.open(fileobj=file, mode="w:gz") as archive:
            for name, content in self._files.items():
                entry = tarfile.TarInfo(f"{FOLDER}/{name}")
                entry.size, entry.mtime = len(content), real_time.time_ns() // 10**9
                archive.addfile(entry, io.BytesIO(content))
