"""The file in the first node's data directory that says how many nodes the host has."""

from pathlib import Path

from ottla.certificates.secret_files import replace_file
from ottla.cluster.host.sizing import COUNTS
from ottla.cluster.settings.node_config import NODES_FOLDER, NodeConfig
from ottla.common.fsync import sync_folder
from ottla.common.node_ids import NODES_PER_HOST_MAX, host_node_ids
from ottla.storage.errors import DataDirectoryError
from ottla.storage.real_disk import FILE_MODE, FOLDER_MODE

COUNT_FILE = "count"


def read_count(first: NodeConfig) -> int | None:
    """Return the stored number, or None. Raises DataDirectoryError, OSError."""
    path = Path(first.log_dir, NODES_FOLDER, COUNT_FILE)
    # With a wrong node.id, additional nodes would start with empty folders, and replace the nodes of another host.
    for folder in sorted(path.parent.glob("*")):
        if folder.name.isdecimal() and int(folder.name) not in host_node_ids(first.node_id, NODES_PER_HOST_MAX):
            raise DataDirectoryError(
                f"{folder} does not belong to the host of node {first.node_id}; check node.id and log.dir"
            )
    if not path.exists() and not any(path.parent.glob("*/*")):
        return None
    try:
        return COUNTS[path.read_text("ascii", "replace").strip()]
    except KeyError, FileNotFoundError:
        raise DataDirectoryError(f"{path} is damaged or missing; write the number of this host's nodes to it") from None


def store_count(first: NodeConfig, count: int) -> None:
    """Create the data directories of the nodes and store their number, both durably. This blocks. Raises OSError."""
    folder = Path(first.log_dir, NODES_FOLDER)
    additional = [folder / str(node_id) for node_id in host_node_ids(first.node_id, count)[1:]]
    for path in (folder.parent, folder, *additional):
        path.mkdir(FOLDER_MODE, parents=True, exist_ok=True)
    replace_file(folder / COUNT_FILE, b"%d\n" % count, FILE_MODE)
    for path in (folder, folder.parent):
        sync_folder(path)
