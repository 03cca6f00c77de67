"""A real Prometheus server."""

import json
import random
import re
import subprocess
import urllib.parse
import urllib.request
from pathlib import Path
from typing import Any

from ottla.local.ports import free_base_port
from tests.support.tracked import ROOT

MONITORING = ROOT / "deploy/monitoring"


class Prometheus:
    """A Prometheus server that scrapes every second, and fires an alert after two seconds."""

    def __init__(self, folder: Path, config: str) -> None:
        (folder / "prometheus.yml").write_text(config, encoding="utf-8")
        alerts = (MONITORING / "alerts.yml").read_text(encoding="utf-8")
        alerts = re.sub(r"for: \d+m", "for: 2s", alerts)
        (folder / "alerts.yml").write_text(alerts, encoding="utf-8")
        self._address = f"127.0.0.1:{free_base_port(1, random.Random()) + 1}"
        self._log = (folder / "prometheus.log").open("wb")
        self._process = subprocess.Popen(
            [
                "prometheus",
                f"--config.file={folder / 'prometheus.yml'}",
                f"--storage.tsdb.path={folder / 'tsdb'}",
                f"--web.listen-address={self._address}",
            ],
            stdout=self._log,
            stderr=self._log,
        )

    def stop(self) -> None:
        """Stop the server."""
        self._process.terminate()
        self._process.wait()
        self._log.close()

    def get(self, path: str, **parameters: str) -> Any:
        """Return the `data` of a response, or None if Prometheus does not answer."""
        query = urllib.parse.urlencode(parameters)
        try:
            with urllib.request.urlopen(f"http://{self._address}{path}?{query}", timeout=10) as got:
                return json.load(got)["data"]
        except OSError:
            assert self._process.poll() is None, "Prometheus has ended"
            return None

    def has(self, expression: str) -> bool:
        """Whether a query finds any series with a number in it."""
        found = self.get("/api/v1/query", query=expression)
        return found is not None and any(row["value"][1] != "NaN" for row in found["result"])

    def value(self, expression: str) -> str:
        """The only number that a query finds, "" when there is none."""
        found = self.get("/api/v1/query", query=expression) or {"result": []}
        return "".join(row["value"][1] for row in found["result"])

    def critical(self) -> set[str]:
        """Return the names of the critical alerts that fire."""
        found = self.get("/api/v1/query", query='ALERTS{alertstate="firing",severity="critical"}') or {"result": []}
        return {row["metric"]["alertname"] for row in found["result"]}

    def firing(self) -> set[str]:
        """Return the names of the firing alerts, except OttlaNodeIsSlow, which a busy test machine may trigger."""
        found = self.get("/api/v1/alerts") or {"alerts": []}
        alerts = [each for each in found["alerts"] if each["state"] == "firing"]
        return {each["labels"]["alertname"] for each in alerts} - {"OttlaNodeIsSlow"}

    def errors(self) -> list[str]:
        """Return the scrape errors of the targets that are not up."""
        found = self.get("/api/v1/targets") or {"activeTargets": [{"lastError": "no answer"}]}
        return [each["lastError"] for each in found["activeTargets"] if each["health"] != "up"]
