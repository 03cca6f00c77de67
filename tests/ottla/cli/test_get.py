"""`ottla get` prints what `ottla consume` prints, and tells an absent key from a failure."""

from typer.testing import CliRunner, Result

from ottla import sync
from ottla.cli.main.program import app
from ottla.testing import Cluster


def test_a_value_an_absent_key_and_a_failure(ottla_cluster: Cluster) -> None:
    topic = ottla_cluster.topic(partitions=1)

    def run(*words: str) -> Result:
        return CliRunner().invoke(app, [*words, "--bootstrap", ottla_cluster.grpc], catch_exceptions=False)

    with sync.Producer(ottla_cluster.grpc) as producer:
        for key, value in ((b"gone", b"1"), (b"gone", None), (b"empty", b""), (b"\xff", b"old"), (b"\xff", b"\0\xfe")):
            producer.send(topic, value, key=key, headers=[("a", b"1")])
    binary = "get", topic, "ff", "--key-format", "hex"
    assert run(*binary).stdout_bytes == b"\0\xfe\n"
    assert run(*binary, "-p", "0", "-f", "%o %h").stdout == "4 a=1"
    assert run(*binary, "--json").stdout == run("consume", topic, "-o", "4", "-n", "1", "--json").stdout
    outcomes = [run("get", *words) for words in ((topic, "empty"), (topic, "gone", "--json"), ("missing", "gone"))]
    assert [(each.exit_code, each.stdout) for each in outcomes] == [(0, "\n"), (3, ""), (1, "")]
    assert f"the key 'gone' has no value in {topic}" in outcomes[1].stderr
    assert run(*binary, "-p", "1").exit_code == 1
