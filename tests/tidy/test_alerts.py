"""Every alert is tested."""

import re
from pathlib import Path

ROOT = Path(__file__).parents[2]


def _alerts(file: str) -> set[str]:
    return set(re.findall(r"\bOttla[A-Z]\w+", (ROOT / file).read_text(encoding="utf-8")))


def test_every_alert_is_seen_firing() -> None:
    alerts = _alerts("deploy/monitoring/alerts.yml")
    assert alerts
    assert _alerts("tests/integration/alerts_test.yml") == alerts
