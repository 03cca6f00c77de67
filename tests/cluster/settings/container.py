"""A container of Ottla's image, imitated in a folder."""

import asyncio
import re
from collections.abc import Mapping
from pathlib import Path

import pytest

from ottla.cluster.errors import ConfigurationError
from ottla.cluster.settings import node_config
from ottla.cluster.settings.data_directory import NodeFiles
from ottla.cluster.settings.node_config import NodeConfig, load
from ottla.cluster.settings.sources import from_file
from ottla.storage.log_directory import LogDirectory
from ottla.storage.real_disk import RealDisk
from tests.support.tracked import ROOT

DOCKERFILE = (ROOT / "Dockerfile").read_text("utf-8")


class Container:
    """The files of a container with named volumes at `mount_points`, below the working directory."""

    def __init__(self, *mount_points: str) -> None:
        self._root = str(Path.cwd())
        self.files = NodeFiles(self._root)
        for path in re.findall(r"^COPY deploy/\S+ (\S+)$", DOCKERFILE, re.MULTILINE):
            self.write(path)
        mounts = [
            "1 0 0:1 / / rw - overlay overlay rw",
            "2 1 0:2 / /memory rw - tmpfs tmpfs rw",
            f"3 1 8:1 /docker/volumes/{'5e' * 32}/_data /var/lib/ottla rw - ext4 /dev/sda rw",
            *(f"4 1 8:1 /docker/volumes/shop_data/_data {point} rw - ext4 /dev/sda rw" for point in mount_points),
        ]
        self.write("/proc/self/mountinfo", "\n".join(mounts))

    def write(self, path: str, text: str = "") -> Path:
        file = Path(self._root, path.lstrip("/"))
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text, "utf-8")
        return file

    def create_data(self, folder: str, *, is_translated: bool = True) -> None:
        async def create() -> None:
            disk = RealDisk(Path(self._root, folder.lstrip("/")))
            directory = await LogDirectory.open(disk, node_id=1, is_translated=is_translated)
            await directory.set_cluster_id("cluster")
            await directory.close(clean=True)
            disk.close()

        asyncio.run(create())

    def load(self, variables: Mapping[str, str], file: Path | None = None) -> NodeConfig:
        """Load the settings as the image's command does, or with another `--config`."""
        image_variables = dict(re.findall(r"^ENV (OTTLA_\w+)=(\S+)$", DOCKERFILE, re.MULTILINE))
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(node_config, "NodeFiles", lambda: self.files)
            if file is None:
                file = Path("/etc/ottla/node.toml")
                given = [setting._replace(origin=str(file)) for setting in from_file(ROOT / "deploy/docker/node.toml")]
                patch.setattr(node_config, "from_file", lambda _: given)
            return load(file, {**image_variables, **variables}, [])

    def refusal(self, variables: Mapping[str, str], file: Path | None = None) -> str:
        with pytest.raises(ConfigurationError) as raised:
            self.load(variables, file)
        return str(raised.value)
