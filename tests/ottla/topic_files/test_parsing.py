"""A file's errors are all reported, with their lines, and no input is ignored."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ottla.common.text_files import decode_text
from ottla.topic_files.model import TopicFileError
from ottla.topic_files.parsing import parse

WRONG = """\
[[topics]]
name = "orders"
partitions = 0
retention.msx = 1
preallocate = "maybe"

[[topics]]
name = "orders"
replication.factor = 3

[[acls]]
principal = "User:shop"
topic = "orders"
allow = ["reed", "write"]
hosts = "10.0.0.1"

[[quotas]]
user = "shop"
producer_byte_rate = 0.5

[[topic]]
name = "typo"
"""
ACL = '[[acls]]\nprincipal = "User:a"\ndeny = ["read"]\n'


def errors(text: str) -> list[str]:
    with pytest.raises(TopicFileError) as raised:
        parse(text, "t.toml")
    return [line.strip() for line in str(raised.value).splitlines()]


def test_all_errors_are_reported_with_their_lines() -> None:
    assert errors(WRONG) == [
        "9 errors:",
        "t.toml:3: partitions=0: must be a whole number from 1 to 2147483647",
        "t.toml:4: unknown topic configuration 'retention.msx'; did you mean 'retention.ms'?",
        "t.toml:5: preallocate='maybe': must be true or false",
        "t.toml:8: topic 'orders' is also at t.toml:1: merge the two tables",
        "t.toml:9: unknown key 'replication.factor' of a topic: write replicas",
        "t.toml:15: unknown key 'hosts' of an ACL; did you mean 'host'?",
        "t.toml:14: unknown operation 'reed'; did you mean 'read'?",
        "t.toml:19: producer_byte_rate=0.5: must be a whole number of bytes per second, at least 1, up to "
        + str(2**53),
        "t.toml: unknown section 'topic'; did you mean 'topics'?",
    ]


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("[[topics]]\nname = orders", "t.toml is not valid TOML: Invalid value (at line 2"),
        ("[topics.orders]\npartitions = 1", "begin each of the topics with a line [[topics]]"),
        ("[[topics]]\npartitions = 1", "t.toml:1: the key name is missing"),
        ('topics = [{name = "a"}, {name = "b", replicas = true}]', "t.toml: table 2 of topics: replicas=True"),
        ('[[topics]]\nname = "a.b"\n[[topics]]\nname = "a_b"', "t.toml:4: topic name 'a_b' collides"),
        ('[[topics]]\nname = "__consumer_offsets"', "is internal"),
        ('[[topics]]\nname = "a"\nretention.ms = 1\n"retention.ms" = 2', "retention.ms is given twice"),
        ('[[topics]]\nname = "a"\ncleanup.policy = ["compact"]', "must be a number, true, false, or text"),
        ('[[topics]]\nname = "a"\nconfig = {"retention.ms" = 5}', "t.toml:3: unknown key 'config.retention.ms': write"),
        (ACL, "exactly one resource"),
        (ACL + 'topic = "a"\ngroup = "a"', "exactly one resource"),
        (ACL + "cluster = false", "write cluster = true"),
        (ACL + 'topic = "orders*"', "no topic can match 'orders*'"),
        (ACL + 'topic = "a"\nhost = "10.0.0.0/8"', "the host '10.0.0.0/8' never matches"),
        ('[[acls]]\nprincipal = "ann"\ntopic = "a"\nallow = ["read"]', "write User:ann"),
        ('[[acls]]\nprincipal = "User:a"\ntopic = "a"\ndeny = "read"', "must be a list"),
        ('[[acls]]\nprincipal = "User:a"\ntopic = "a"\ndeny = []', "needs operations"),
        ('[[quotas]]\nuser = "a"', "needs a limit"),
        ('[[quotas]]\nuser = "a"\nuser-default = true\nproducer_byte_rate = 1', "both user and user-default"),
        ('[[quotas]]\nuser = "a"\nclient_id = "b"', "unknown quota 'client_id'"),
        ('[[quotas]]\nuser = "a"\nrequest_percentage = nan', "must be a number of at least"),
        ('[[quotas]]\nip = "host"\nconnection_creation_rate = 1', "not a valid ip"),
    ],
)
def test_invalid_input_is_refused(text: str, error: str) -> None:
    (line,) = errors(text)
    assert error in line


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_files_of_windows_are_read(encoding: str) -> None:
    text = '[[topics]]\r\nname = "a"\r\n"retention.ms" = "+007"\r\npreallocate = true\r\n'
    assert parse(decode_text(text.encode(encoding), "t.toml"), "t.toml").topics == {
        "a": {"retention.ms": "7", "preallocate": "true"}
    }


KEYS = "name partitions retention.ms principal topic cluster host allow deny user ip-default producer_byte_rate"
VALUES = ['"a"', '"User:a"', "1", "-1", "1e400", "9" * 400, "true", "[]", '["read"]', "[[1]]", "{}", "1979-05-27"]


@given(
    st.sampled_from(["topics", "acls", "quotas"]),
    st.dictionaries(st.sampled_from(KEYS.split()), st.sampled_from(VALUES)),
)
def test_values_of_any_type_give_an_error_or_a_file(section: str, values: dict[str, str]) -> None:
    text = "\n".join([f"[[{section}]]", *(f"{key} = {value}" for key, value in values.items())])
    try:
        file = parse(text, "t.toml")
    except TopicFileError as error:
        assert "t.toml:" in str(error)  # noqa: PT017 - both outcomes are valid
    else:
        assert file.topics or file.acls or file.quotas
