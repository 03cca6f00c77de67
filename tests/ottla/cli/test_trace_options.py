"""`ottla topics trace` passes a key's exact bytes, and refuses invalid options before it connects."""

from unittest.mock import AsyncMock

import pytest
from typer.testing import CliRunner

from ottla.cli.main.program import app
from ottla.client.admin import Admin
from ottla.client.key_trace.log_reading import OUT_OF_BYTES
from ottla.client.key_trace.results import KeyTrace, Unsearched


@pytest.fixture
def trace_key(monkeypatch):
    mock = AsyncMock(return_value=KeyTrace("orders", b"k", (), 0, (Unsearched(2, 0, 99, OUT_OF_BYTES),), ()))
    monkeypatch.setattr(Admin, "trace_key", mock)
    return mock


@pytest.mark.parametrize(
    ("words", "key"),
    [
        (["--", "-Köln"], "-Köln".encode()),
        (["ff 00", "--key-format", "hex"], b"\xff\0"),
        (["/wA=", "--key-format", "base64"], b"\xff\0"),
    ],
)
def test_a_key_that_was_not_found_may_be_where_the_search_has_not_looked(trace_key, words, key):
    assert CliRunner().invoke(app, ["topics", "trace", "orders", *words]).stdout.splitlines() == [
        "No record with the key k was found in the searched part of orders.",
        "Not searched: partition 2 (offsets 0 to 99): the scan limit was reached.",
        "To search further, raise --scan-mib, or use --partition and --before-offset.",
    ]
    assert trace_key.call_args.args == ("orders", key)


@pytest.mark.parametrize(
    ("words", "error"),
    [
        (["zz", "--key-format", "hex"], "is not hex"),
        (["a b", "--key-format", "base64"], "is not base64"),
        (["k", "--before-offset", "5"], "add --partition"),
    ],
)
def test_invalid_options_are_refused(trace_key, words, error):
    done = CliRunner().invoke(app, ["topics", "trace", "orders", *words])
    assert (done.exit_code, error in done.stderr, trace_key.called) == (2, True, False)
