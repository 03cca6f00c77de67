"""Looks at a data directory before a node opens it. Nothing here writes."""

import os
from pathlib import Path

from ottla.cluster.errors import ConfigurationError

_KAFKA_META_FILE = "meta.properties"
_CONTAINER_FILES = ("/.dockerenv", "/run/.containerenv")
"""Docker and Podman create one of these in each container."""
_MOUNTS = Path("/proc/self/mounts")


def refuse_kafka_data(log_dir: str) -> None:
    """Raise ConfigurationError if a folder is Kafka's. Ottla gives the same names to files of another format."""
    if os.path.exists(Path(log_dir, _KAFKA_META_FILE)):
        raise ConfigurationError(
            f"{log_dir} has data of Apache Kafka ({_KAFKA_META_FILE}), which Ottla cannot read; nothing was changed. "
            "Use an empty folder or a new volume, and copy the records with MirrorMaker 2 "
            "(docs/guides/move-from-kafka.md)"
        )


def is_translated(log_dir: str) -> bool | None:
    """Return whether a data directory was created with translated settings; None if it has no data.

    Raises UnreadableFileError, OSError.
    """
    # Imported here, because most programs that load settings do not need the storage.
    from ottla.storage import checkpoint
    from ottla.storage.log_directory import META_FILE, decode_meta

    path = Path(log_dir, META_FILE)
    if not os.path.exists(path):
        return None
    _, payload = checkpoint.decode(path.read_bytes(), str(path))
    return decode_meta(payload).is_translated


def is_outside_volume(log_dir: str) -> bool:
    """Return whether this process runs in a container, and a folder would be deleted with that container."""
    if not any(map(os.path.exists, _CONTAINER_FILES)):
        return False
    mounts = [line.split() for line in _MOUNTS.read_text("utf-8", "replace").splitlines()]
    volumes = [point.replace(r"\040", " ") for _, point, kind, *_ in mounts if point != "/" and kind != "tmpfs"]
    return not any(map(Path(log_dir).resolve().is_relative_to, volumes))
