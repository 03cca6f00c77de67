"""docs/python/clients.md does what it says: every block runs in turn, as if pasted into `python -m asyncio`."""

import ast
import asyncio
import inspect
import re
from typing import Any

import pytest

from ottla import sync
from ottla.local.cluster import LocalCluster
from tests.support.examples import example, examples
from tests.support.timeouts import LIMIT_S

pytestmark = pytest.mark.level("nightly")

BOOTSTRAP = re.compile(r'^BOOTSTRAP = ".*"$', re.MULTILINE)


def test_every_line_of_the_python_page_runs(cluster: LocalCluster, capsys: pytest.CaptureFixture[str]) -> None:
    first, *rest = examples("python/clients/")
    first, addresses = BOOTSTRAP.subn(f'BOOTSTRAP = "{cluster.bootstrap}"', first)
    assert addresses == 1
    assert len(rest) > 5
    blocks = [first, *rest]
    blocks += [example("readme/table").replace("127.0.0.1:19091", cluster.bootstrap), 'assert owner == b"anna"']

    async def run() -> None:
        names: dict[str, Any] = {}
        for block in blocks:
            code = compile(block, "docs/python/clients.md", "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT)
            done = eval(code, names)
            if inspect.isawaitable(done):
                await done

    asyncio.run(run())
    said = capsys.readouterr().out
    assert "mail to b'anna'" in said
    assert "b'one pear'" in said or "partition=" in said
    assert "exists" in said
    with sync.Consumer(cluster.bootstrap) as consumer:
        consumer.assign(consumer.partitions_of("invoices"))
        invoices: list[bytes | None] = []
        while b"invoice for one plum" not in invoices:
            records = consumer.poll(LIMIT_S)
            assert records
            invoices += [record.value for record in records]
