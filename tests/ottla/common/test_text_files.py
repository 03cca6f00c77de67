"""Every reader of settings, plans, scenarios and passwords takes a file as people save it."""

import argparse
import codecs
import io
import sys
from types import SimpleNamespace

import pytest
import typer

from ottla import ClientConfig
from ottla.chaos.scenario_files import load_scenario
from ottla.cli.kafka.options import property_file
from ottla.cli.kafka.partitions import partitions_file
from ottla.cli.reset_offsets import _read_plan
from ottla.cli.security.users import read_password
from ottla.client.security.credentials import _read_secret
from ottla.cluster.node.access.first_admin import _password
from ottla.cluster.settings.sources import from_file
from ottla.common.secret import Secret
from ottla.common.text_files import DEPTH_MAX, PLAN_BYTES_MAX, parse_toml
from ottla.errors import OttlaError
from ottla.kraft.metadata.configs import normalised
from ottla.kraft.metadata.effective_config import topic_resource
from ottla.topic_files.applying import read_file


def piped_password(path):
    with pytest.MonkeyPatch.context() as patch, io.TextIOWrapper(path.open("rb")) as stream:
        patch.setattr(sys, "stdin", stream)
        return read_password(None, generate=False)


def first_admin_password(path):
    return _password(SimpleNamespace(first_admin_password=None, first_admin_password_location=str(path)))


READERS = {
    "node.toml": ('a = "für"\n', lambda path: from_file(path)[0].value),
    "node.properties": ("a=f\\\n  ür\n", lambda path: from_file(path)[0].value),
    "tool.properties": ("a=für\n", lambda path: property_file(str(path))["a"]),
    "client.toml": ('"bootstrap.servers" = "für"\n', lambda path: ClientConfig.from_file(path).bootstrap),
    "scenario.toml": ('description = "für"\n', lambda path: load_scenario(str(path)).description),
    "topics.toml": (
        '[[acls]]\nprincipal = "User:für"\nallow = ["read"]\ntopic = "a"\n',
        lambda path: read_file(path).acls[0].entry.principal.removeprefix("User:"),
    ),
    "plan.json": (
        '{"partitions":\n[{"topic": "für", "partition": 0}]}',
        lambda path: partitions_file(str(path))[0]["topic"],
    ),
    "offsets.csv": ("für\n", lambda path: _read_plan(path).removesuffix("\n")),
    "user.password": ("für\n", lambda path: read_password(path, generate=False)),
    "piped.password": ("für\n", piped_password),
    "root.password": ("für\n", first_admin_password),
    "client.password": ("für\n", lambda path: _read_secret({"key": Secret(str(path))}, "key").reveal()),
}


def refusal(name, path, capsys):
    with pytest.raises((OttlaError, argparse.ArgumentTypeError, typer.Exit)) as raised:
        READERS[name][1](path)
    message = f"{raised.value} {capsys.readouterr().err}"
    assert (name in message) != name.endswith(".password"), "the path of a password may be the password"
    return " ".join(message.split())


@pytest.mark.parametrize("name", READERS)
def test_byte_order_marks_and_line_ends_change_nothing(name, tmp_path):
    text, read = READERS[name]
    marks = {"utf-8": codecs.BOM_UTF8, "utf-16-le": codecs.BOM_UTF16_LE, "utf-16-be": codecs.BOM_UTF16_BE}
    for encoding, mark in [("utf-8", b""), *marks.items()]:
        for line_end in ("\n", "\r\n", "\r"):
            (tmp_path / name).write_bytes(mark + text.replace("\n", line_end).encode(encoding))
            assert read(tmp_path / name) == "für", (encoding, line_end)


@pytest.mark.parametrize("encoding", ["latin-1", "utf-16-le", "utf-32"])
@pytest.mark.parametrize("name", READERS)
def test_other_encodings_are_refused_without_a_quotation(name, encoding, tmp_path, capsys):
    (tmp_path / name).write_bytes(READERS[name][0].encode(encoding))
    message = refusal(name, tmp_path / name, capsys)
    assert "save it as UTF-8" in message
    assert "0xfc" not in message


@pytest.mark.parametrize("name", READERS)
def test_a_large_file_is_refused_and_not_cut(name, tmp_path, capsys):
    with (tmp_path / name).open("wb") as file:
        file.truncate(PLAN_BYTES_MAX + 1)
    assert "larger than the limit of" in refusal(name, tmp_path / name, capsys)


def test_a_comment_in_a_properties_file_may_be_latin_1(tmp_path):
    (tmp_path / "a.properties").write_bytes("# für Anna\na=1\n".encode("latin-1"))
    assert property_file(str(tmp_path / "a.properties")) == {"a": "1"}


@pytest.mark.parametrize("text", ["a = " + "[" * 2000, "a = " + "{a=" * 2000, "a." * 2000 + "a=1", '["a".' * 2000])
@pytest.mark.parametrize("name", [name for name in READERS if name.endswith(".toml")])
def test_deep_nesting_is_refused(name, text, tmp_path):
    (tmp_path / name).write_text(text)
    with pytest.raises(OttlaError, match=f"limit of {DEPTH_MAX} levels"):
        READERS[name][1](tmp_path / name)


def test_deep_json_is_refused(tmp_path, capsys):
    (tmp_path / "plan.json").write_text("[" * 1_000_000)
    assert "nested too deeply" in refusal("plan.json", tmp_path / "plan.json", capsys)


@pytest.mark.parametrize("quotes", ['"', "'", '"""', "'''"])
def test_strings_comments_and_lists_of_numbers_are_not_nesting(quotes):
    deep = "[" * 50 + "." * 50
    text = f"a = {quotes}#{deep}{quotes} # it's {deep}\nb = [{'0.5, ' * 50}]"
    assert parse_toml(text) == {"a": f"#{deep}", "b": [0.5] * 50}


def test_a_point_that_may_separate_thousands_is_refused():
    with pytest.raises(OttlaError, match="write 600000 or 600"):
        normalised(topic_resource("a"), {"retention.ms": "600.000"})
    with pytest.raises(ValueError, match="write 600000 or 600"):
        parse_toml("retention.ms = 600.000")
    values = {"retention.ms": "6.048e+08", "min.cleanable.dirty.ratio": "1.000"}
    assert normalised(topic_resource("a"), values) == {"retention.ms": "604800000", "min.cleanable.dirty.ratio": "1.0"}


@pytest.mark.parametrize("text", ["apiVersion: kafka.strimzi.io/v1beta2\nkind: KafkaTopic\n", "meta:\n  name: a\n"])
def test_the_files_of_other_tools_point_to_the_export(text, tmp_path):
    (tmp_path / "a.yaml").write_text(text)
    with pytest.raises(OttlaError, match="ottla export --bootstrap-server"):
        read_file(tmp_path / "a.yaml")
