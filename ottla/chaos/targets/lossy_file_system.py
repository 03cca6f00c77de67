"""A file system of its own for one node's data, whose power can be cut: ext4 in a file on a loop device."""

import fcntl
import os
import shutil
import struct
import subprocess
from pathlib import Path

from ottla.common.clock import real_time

TIMEOUT_S = 150.0
# EXT4_IOC_SHUTDOWN of the kernel's fs/ext4/ext4.h, and its flag: not even the journal's buffer is written out.
SHUTDOWN = 0x8004587D
NO_LOG_FLUSH = struct.pack("I", 2)
# e2fsck: 0 is clean, 1 is repaired.
REPAIRED = 1


class LossyFileSystem:
    """A file system in the file `image`, mounted at `folder`. All methods block, and raise OSError."""

    def __init__(self, image: Path, folder: Path) -> None:
        self._image = image
        self.folder = folder

    def make(self, size: int) -> None:
        """Create and mount an empty file system of `size` bytes."""
        with self._image.open("wb") as file:
            file.truncate(size)
        # A tiny journal wraps within the test, as an old file system's does.
        _run("mkfs.ext4", "-q", "-F", "-b", "4096", "-J", "size=4", str(self._image))
        self.mount()

    def mount(self) -> None:
        """Mount it, which replays the journal."""
        self.folder.mkdir(parents=True, exist_ok=True)
        _run("mount", "-t", "ext4", "-o", "loop", str(self._image), str(self.folder))

    def cut_power(self) -> None:
        """Drop everything that was not synced. Every access then fails until `remount`.

        A sync that is in progress may still report success, so kill the node first.
        """
        handle = os.open(self.folder, os.O_RDONLY | os.O_DIRECTORY)
        try:
            fcntl.ioctl(handle, SHUTDOWN, NO_LOG_FLUSH)
        finally:
            os.close(handle)

    def remount(self) -> None:
        """Check it and mount it again. No process may have files open."""
        self.unmount()
        _run("e2fsck", "-p", str(self._image), max_code=REPAIRED)
        self.mount()

    def unmount(self) -> None:
        """Unmount it if it is mounted, and wait until its loop device is free."""
        deadline_s = real_time.monotonic() + TIMEOUT_S
        while self.folder.is_mount():
            try:
                _run("umount", str(self.folder))
            except OSError:
                # A program that another thread starts has our handle from `cut_power` until its exec.
                if real_time.monotonic() > deadline_s:
                    raise
                real_time.sleep(0.01)
        while _run("losetup", "--associated", str(self._image)):
            if real_time.monotonic() > deadline_s:
                raise OSError(f"{self._image} is still on a loop device {TIMEOUT_S:g} s after its umount")
            real_time.sleep(0.01)

    def unmount_lazily(self) -> None:
        """Unmount whatever happened; a process that outlived its test keeps the files open, not the mount."""
        if self.folder.is_mount():
            _run("umount", "--lazy", str(self.folder))


def can_mount() -> bool:
    """Return whether this process has the programs and the rights for a LossyFileSystem."""
    programs = "mkfs.ext4", "e2fsck", "mount", "umount", "losetup"
    return os.geteuid() == 0 and os.access("/dev/loop-control", os.W_OK) and all(map(shutil.which, programs))


def _run(*command: str, max_code: int = 0) -> str:
    """Run a program and return its output. Raises OSError for an exit code above `max_code`."""
    process = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    if not 0 <= process.returncode <= max_code:
        raise OSError(f"{' '.join(command)}: {process.stderr.strip() or process.stdout.strip()}")
    return process.stdout
