"""Chooses a node's data directory, so that it neither leaves its data behind nor ignores a volume. Nothing here writes.

Compose files that were written for Kafka mount their volume where Kafka's image keeps its data, and often do not name
that folder in a setting.
"""

import os
import re
from collections.abc import Iterator
from pathlib import Path, PurePosixPath
from typing import NamedTuple

from ottla.cluster.errors import ConfigurationError
from ottla.cluster.settings.sources import ENVIRONMENT, GivenSetting

KAFKA_VOLUMES = {
    # Confluent
    "/var/lib/kafka/data": "/var/lib/kafka/data",
    "/var/lib/kafka": "/var/lib/kafka/data",
    # Bitnami
    "/bitnami/kafka/data": "/bitnami/kafka/data",
    "/bitnami/kafka": "/bitnami/kafka/data",
    "/bitnami": "/bitnami/kafka/data",
    # wurstmeister's folder is named after the container, so it would change.
    "/kafka/data": "/kafka/data",
    "/kafka": "/kafka/data",
    # Apache
    "/tmp/kraft-combined-logs": "/tmp/kraft-combined-logs",
    "/tmp/kafka-logs": "/tmp/kafka-logs",
}
"""The data directory for each mount point of Kafka's images. Nodes find their data by these paths: never change one."""
IMAGE_VOLUME = "/var/lib/ottla"
_IMAGE_FILE = "/usr/local/bin/ottla-ready"
_CONTAINER_FILES = ("/.dockerenv", "/run/.containerenv")
"""Docker and Podman create one of these in each container."""
_ANONYMOUS_VOLUME = re.compile(r".*/volumes/[0-9a-f]{64}/_data")
_VOLUME = re.compile(r".*/volumes/[^/]+/_data")
"""A volume of Docker or Podman. Other runtimes have other paths, so nothing is known about their mounts."""
_KAFKA_META_FILE = "meta.properties"


class NodeFiles:
    """Tells what a node finds in its file system before it starts. Tests choose another `root`."""

    def __init__(self, root: str = "") -> None:
        self._root = root

    def _path(self, path: str) -> Path:
        return Path(self._root + path if path.startswith("/") else path)

    def exists(self, path: str) -> bool:
        """Return whether a file exists and this user may see it."""
        return os.path.exists(self._path(path))

    @property
    def is_image(self) -> bool:
        """Whether this is a container of Ottla's image."""
        return self.exists(_IMAGE_FILE)

    def is_translated(self, log_dir: str) -> bool | None:
        """Return whether a data directory was created with translated settings; None if it has no data.

        Raises UnreadableFileError, OSError.
        """
        # Imported here, because most programs that load settings do not need the storage.
        from ottla.storage import checkpoint
        from ottla.storage.log_directory import META_FILE, decode_meta

        path = self._path(log_dir) / META_FILE
        if not os.path.exists(path):
            return None
        _, payload = checkpoint.decode(path.read_bytes(), str(path))
        return decode_meta(payload).is_translated

    def subfolders(self, folder: str) -> list[str]:
        """Return the paths of the folders directly below one. It has none if it is missing or unreadable."""
        _, names, _ = next(os.walk(self._path(folder)), ("", [], []))
        return [f"{folder}/{name}" for name in sorted(names)]

    def kafka_volumes(self) -> list[str]:
        """Return those of `KAFKA_VOLUMES` that are mounted in this container of Ottla's image."""
        mounted = dict(self._volumes()) if self.is_image else {}
        return [mount_point for mount_point in KAFKA_VOLUMES if mount_point in mounted]

    def is_named_volume(self, folder: str) -> bool:
        """Return whether a named volume is certainly mounted at a folder of this container of Ottla's image."""
        source = dict(self._volumes()).get(folder, "") if self.is_image else ""
        return bool(_VOLUME.fullmatch(source)) and not _ANONYMOUS_VOLUME.fullmatch(source)

    def mount_points(self) -> list[str]:
        """Return the files and folders that are mounted in this container."""
        return [mount_point for mount_point, _ in self._volumes()]

    def is_outside_volume(self, log_dir: str, *, anonymous_counts: bool) -> bool:
        """Return whether this is a container, and the next container would not have a folder.

        An anonymous volume survives a change of the image, but not `docker compose down`.
        """
        if not (self.is_image or any(map(self.exists, _CONTAINER_FILES))):
            return False
        folder = self._path(log_dir).resolve()
        return not any(
            folder.is_relative_to(self._path(mount_point))
            for mount_point, source in self._volumes()
            if anonymous_counts or not _ANONYMOUS_VOLUME.fullmatch(source)
        )

    def _volumes(self) -> Iterator[tuple[str, str]]:
        """Yield the mount points and what is mounted there (proc_pid_mountinfo(5))."""
        for line in self._path("/proc/self/mountinfo").read_text("utf-8", "replace").splitlines():
            source, mount_point = line.split()[3:5]
            if mount_point != "/" and " - tmpfs " not in line:
                yield mount_point.replace(r"\040", " "), source


class DataDirectory(NamedTuple):
    """The folder that a node uses, and warnings about those that it does not."""

    path: str
    warnings: tuple[str, ...] = ()


def choose_data_directory(files: NodeFiles, default: str, log_dirs: GivenSetting | None) -> DataDirectory:
    """Choose the folder of a node whose own settings name none. Raises ConfigurationError.

    Existing data wins. A new node uses Kafka's `log_dirs`, or else a volume of Kafka's images, or else the `default`.
    """
    volumes = files.kafka_volumes()
    named = [str(PurePosixPath(log_dirs.value))] if log_dirs else []
    folders = list(dict.fromkeys([*named, *(KAFKA_VOLUMES[volume] for volume in volumes), *volumes, default]))
    if folders == [default]:
        return DataDirectory(default)
    if used := [folder for folder in folders if files.is_translated(folder) is not None]:
        # A node whose data in the default folder was created without Kafka's settings has never used `log_dirs`.
        preferred = named[0] if named and files.is_translated(default) is not False else default
        return _existing_directory(used, preferred, expected=folders[0])
    if log_dirs is None:
        for folder in folders[:-1]:
            refuse_kafka_data(files, folder, *files.subfolders(folder))
    else:
        refuse_unused_volume(files, log_dirs)
    return DataDirectory(folders[0])


def refuse_unused_volume(files: NodeFiles, log_dirs: GivenSetting) -> None:
    """Raise ConfigurationError if Kafka's `log_dirs` would put a new node's data beside the volume for it."""
    folder, volumes = str(PurePosixPath(log_dirs.value)), files.kafka_volumes()
    if (volumes or files.is_named_volume(IMAGE_VOLUME)) and files.is_outside_volume(folder, anonymous_counts=True):
        volume = volumes[0] if volumes else IMAGE_VOLUME
        line = log_dirs.name + (": " if log_dirs.origin == ENVIRONMENT else "=") + KAFKA_VOLUMES.get(volume, volume)
        raise ConfigurationError(
            f"{log_dirs} is {folder}, so the volume at {volume} would stay empty, and the records would be deleted "
            f"with the container. Change that line to `{line}`"
        )


def _existing_directory(used: list[str], preferred: str, expected: str) -> DataDirectory:
    if len(used) > 1 and preferred not in used:
        raise ConfigurationError(
            f"{' and '.join(used)} each have the data of an Ottla node: set OTTLA_LOG_DIR to the folder to use"
        )
    path = preferred if preferred in used else used[0]
    warnings = [
        f"{folder} also has the data of an Ottla node, but this node uses {path}. To choose, set OTTLA_LOG_DIR"
        for folder in used
        if folder != path
    ]
    if expected not in used:
        warnings.append(
            f"{expected} is not used, because this node already has data in {path}. To change that, stop the node and "
            "move its files (docs/kafka/brokers.md#the-data-directory)"
        )
    return DataDirectory(path, tuple(warnings))


def refuse_kafka_data(files: NodeFiles, *folders: str) -> None:
    """Raise ConfigurationError if a folder is Kafka's. Ottla gives the same names to files of another format."""
    for folder in folders:
        if files.exists(os.path.join(folder, _KAFKA_META_FILE)):
            raise ConfigurationError(
                f"{folder} has data of Apache Kafka ({_KAFKA_META_FILE}), which Ottla cannot read; nothing was "
                "changed. Use an empty folder or a new volume, and copy the records with MirrorMaker 2 "
                "(docs/kafka/migration.md)"
            )
