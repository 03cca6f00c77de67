"""A PostgreSQL server for tests: in a folder of its own, reached through a socket there."""

import os
import pwd
import shutil
import signal
import subprocess
import tempfile
import time
from pathlib import Path
from typing import Self
from uuid import uuid4

import psycopg

from tests.needs import find_program
from tests.support.timeouts import LIMIT_S

USERS = ("postgres", "nobody")
"""Users to run the server as if the tests run as root, because PostgreSQL refuses to run as root."""


class Postgres:
    """A server that runs from `start` to `stop`, and keeps its data across restarts."""

    def __init__(self, folder: Path) -> None:
        """folder: the directory with PostgreSQL's binaries."""
        self._programs = folder
        # The path of a Unix socket must be short.
        self._home = Path(tempfile.mkdtemp(prefix="ottla-pg-", dir="/tmp"))
        known = {each.pw_name for each in pwd.getpwall()}
        self._user = None if os.getuid() else next(each for each in USERS if each in known)
        if self._user is not None:
            shutil.chown(self._home, self._user)
        data = ["--pgdata", str(self._home / "data"), "--encoding=UTF8"]
        self._run("initdb", *data, "--username=tests", "--auth=trust", "--no-sync", "--no-locale")
        self._process: subprocess.Popen[bytes] | None = None

    @classmethod
    def found(cls) -> Self:
        """Create a server from the installed programs. Raises FileNotFoundError without them."""
        initdb = find_program("initdb")
        if initdb is None:
            raise FileNotFoundError("there is no PostgreSQL server on this machine: `.ci/install postgresql`")
        return cls(Path(initdb).resolve().parent)

    def start(self) -> None:
        """Start the server and wait until it accepts connections."""
        options = {"listen_addresses": "", "unix_socket_directories": self._home, "fsync": "off"}
        words = [word for name, value in options.items() for word in ("-c", f"{name}={value}")]
        with (self._home / "log").open("ab") as log_file:
            self._process = subprocess.Popen(
                [self._programs / "postgres", "-D", self._home / "data", *words],
                user=self._user,
                cwd=self._home,
                stderr=log_file,
            )
        deadline_s = time.monotonic() + LIMIT_S
        while not self._answers():
            log = (self._home / "log").read_text(encoding="utf-8")
            assert self._process.poll() is None, log
            assert time.monotonic() < deadline_s, log
            time.sleep(0.02)

    def stop(self) -> None:
        """Stop the server immediately; its clients lose their connections."""
        assert self._process is not None
        self._process.send_signal(signal.SIGQUIT)
        self._process.wait(LIMIT_S)

    def remove(self) -> None:
        """Stop the server and delete its data."""
        self.stop()
        shutil.rmtree(self._home)

    def database(self) -> str:
        """Create a database and return its SQLAlchemy URL."""
        name = f"test_{uuid4().hex}"
        with self._connect() as connection:
            connection.execute(f"CREATE DATABASE {name}".encode())
        return f"postgresql+psycopg://tests@/{name}?host={self._home}"

    def _connect(self) -> psycopg.Connection[tuple[object, ...]]:
        return psycopg.connect(host=str(self._home), user="tests", dbname="postgres", autocommit=True)

    def _answers(self) -> bool:
        try:
            self._connect().close()
        except psycopg.OperationalError:
            return False
        return True

    def _run(self, program: str, *words: str) -> None:
        done = subprocess.run(
            [self._programs / program, *words],
            user=self._user,
            cwd=self._home,
            capture_output=True,
            text=True,
            check=False,
        )
        assert done.returncode == 0, done.stderr
