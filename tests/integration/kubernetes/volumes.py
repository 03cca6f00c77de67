"""Stands in for a storage driver, and for the kubelet's projected volumes. Each volume is a folder without a size."""

import base64
import os
from pathlib import Path

from ottla.certificates.secret_files import replace_file
from tests.integration.kubernetes.control_plane import CORE, KubernetesApi
from tests.integration.kubernetes.pod_spec import Resource, container_of

CLAIMS = f"{CORE}/persistentvolumeclaims"


class Volumes:
    """Creates and grows a PersistentVolume for each claim, and prepares the volumes of pods."""

    def __init__(self, api: KubernetesApi, folder: Path) -> None:
        self._api = api
        self._folder = folder
        default = {"name": "folders", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}}
        storage_class = {"metadata": default, "provisioner": "example.org/folders", "allowVolumeExpansion": True}
        api.create("/apis/storage.k8s.io/v1/storageclasses", storage_class)

    def serve_claims(self) -> None:
        """Give new claims a volume, and report the requested size for bound ones."""
        for claim in self._api.items(CLAIMS):
            metadata, size = claim["metadata"], claim["spec"]["resources"]["requests"]
            folder = self._folder / metadata["uid"]
            if not folder.exists():
                folder.mkdir(parents=True)
                spec = {
                    **{key: claim["spec"][key] for key in ("accessModes", "storageClassName")},
                    "capacity": size,
                    "hostPath": {"path": str(folder)},
                    "claimRef": {key: metadata[key] for key in ("namespace", "name", "uid")},
                }
                self._api.create("/api/v1/persistentvolumes", {"metadata": {"name": folder.name}, "spec": spec})
            elif claim["status"].get("capacity", size) != size:
                self._api.set_status(f"{CLAIMS}/{metadata['name']}", metadata["uid"], {"capacity": size})

    def prepare_mounts(self, pod: Resource) -> dict[str, Path]:
        """Return the folder for each mount path. Call it again to update the files of Secrets and ConfigMaps."""
        group, folders = pod["spec"]["securityContext"]["fsGroup"], {}
        for volume in pod["spec"]["volumes"]:
            if "projected" in volume:
                folder = self._folder / f"{pod['metadata']['uid']}-{volume['name']}"
                self._project(volume["projected"], folder, group)
            else:
                claim = self._api.get(f"{CLAIMS}/{volume['persistentVolumeClaim']['claimName']}")
                folder = self._folder / claim["metadata"]["uid"]
                os.chown(folder, 0, group)
                folder.chmod(0o2775)
            folders[volume["name"]] = folder
        return {mount["mountPath"]: folders[mount["name"]] for mount in container_of(pod)["volumeMounts"]}

    def _project(self, projected: Resource, folder: Path, group: int) -> None:
        folder.mkdir(exist_ok=True)
        for source in projected["sources"]:
            is_secret = "secret" in source
            path = f"secrets/{source['secret']['name']}" if is_secret else f"configmaps/{source['configMap']['name']}"
            for name, text in self._api.get(f"{CORE}/{path}")["data"].items():
                content = base64.b64decode(text) if is_secret else text.encode()
                if not (folder / name).exists() or (folder / name).read_bytes() != content:
                    replace_file(folder / name, content, projected["defaultMode"], (0, group))
