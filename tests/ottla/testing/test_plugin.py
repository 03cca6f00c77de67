"""The fixtures in separate pytest sessions, as a user's tests use them."""

import pytest

from tests.support.examples import example

PASSING = """
import asyncio, aiokafka, confluent_kafka, ottla, pytest

def test_billing(ottla_cluster):
    topic = ottla_cluster.topic(partitions=3)
    producer = confluent_kafka.Producer({"bootstrap.servers": ottla_cluster.kafka})
    with ottla_cluster.kill_leader(topic, partition=0):
        producer.produce(topic, b"paid", partition=0)
        assert producer.flush(60) == 0
    assert [each.value for each in ottla_cluster.read(topic, 1)] == [b"paid"]

def test_names_are_those_of_the_test(ottla_cluster):
    names = {ottla_cluster.topic(), ottla_cluster.topic(), ottla_cluster.group()}
    assert len(names) == 3
    assert all(each.startswith("test_names_are_those") for each in names)

def test_blocking_clients(ottla_cluster, ottla_producer, ottla_consumer, ottla_admin):
    topic = ottla_cluster.topic()
    ottla_producer.send_and_wait(topic, b"1")
    ottla_consumer.subscribe([topic])
    assert [each.value for each in ottla_consumer.poll(60)] == [b"1"]
    assert ottla_admin.topics([topic])[0].name == topic

@pytest.mark.asyncio
async def test_asyncio_clients(ottla_cluster, ottla_producer, ottla_consumer, ottla_admin):
    topic = ottla_cluster.topic()
    await (await ottla_producer.send(topic, b"1"))
    await ottla_consumer.subscribe([topic])
    assert [each.value for each in await ottla_consumer.poll(60)] == [b"1"]
    assert (await ottla_admin.topics([topic]))[0].name == topic

@pytest.mark.anyio
async def test_under_asyncio_and_trio(ottla_cluster):
    topic = ottla_cluster.topic()
    async with ottla_cluster.kill_leader(topic):
        ottla_cluster.send(topic, ["kept"])
    await ottla_cluster.until(lambda: ottla_cluster.in_sync(topic), timeout=60)

@pytest.mark.asyncio
async def test_aiokafka(ottla_cluster):
    topic = ottla_cluster.topic()
    async with aiokafka.AIOKafkaProducer(bootstrap_servers=ottla_cluster.kafka, acks="all") as producer:
        async with ottla_cluster.kill_leader(topic):
            await producer.send_and_wait(topic, b"kept")
    assert len(ottla_cluster.read(topic, 1)) == 1

@pytest.mark.ottla(nodes=1)
def test_one_node(ottla_cluster):
    assert ottla_cluster.nodes == (1,)

@pytest.mark.ottla(fresh=True, settings={"num.partitions": "7"})
def test_settings(ottla_cluster, ottla_admin):
    ottla_admin.create_topic("new")
    assert len(ottla_admin.topics(["new"])[0].partitions) == 7

def test_more_clusters(ottla_cluster_factory, ottla_cluster):
    with ottla_cluster_factory(nodes=1) as other:
        assert other.kafka not in ottla_cluster.kafka
"""
PASSED = 10
INI = "[pytest]\nasyncio_default_fixture_loop_scope = function\n"


@pytest.fixture(autouse=True)
def _stranger(pytester: pytest.Pytester) -> None:
    pytester.makeini(INI)


@pytest.mark.level("nightly")
def test_every_fixture_does_what_it_is_for(pytester: pytest.Pytester) -> None:
    pytester.makepyfile(PASSING)
    result = pytester.runpytest_subprocess("-p", "no:cacheprovider")
    result.assert_outcomes(passed=PASSED)
    assert "Ottla:" not in result.stdout.str()
    assert result.stderr.str() == ""


@pytest.mark.level("nightly")
def test_clients_live_in_the_loop_of_their_test(pytester: pytest.Pytester) -> None:
    scopes = ("function", "class", "module", "session", "session")
    tests = [
        f"""
    @pytest.mark.asyncio(loop_scope="{scope}")
    async def test_{number}(self, ottla_cluster, ottla_producer):
        topic = ottla_cluster.topic()
        async with ottla_cluster.kill_leader(topic):
            await (await ottla_producer.send(topic, b"kept"))
"""
        for number, scope in enumerate(scopes)
    ]
    pytester.makepyfile("import pytest\n\nclass TestScopes:" + "".join(tests))
    result = pytester.runpytest_subprocess()
    result.assert_outcomes(passed=5)
    assert result.stderr.str() == ""


@pytest.mark.level("nightly")
def test_each_worker_of_xdist_has_its_own_nodes(pytester: pytest.Pytester) -> None:
    pytester.makepyfile(
        """
        import pathlib, pytest

        @pytest.mark.parametrize("number", range(6))
        def test_mine(ottla_cluster, worker_id, number):
            pathlib.Path(f"{worker_id}-{ottla_cluster.kafka.replace(':', '.')}").touch()
        """
    )
    pytester.runpytest_subprocess("-n", "2").assert_outcomes(passed=6)
    found = [each.name.partition("-") for each in pytester.path.glob("gw*")]
    assert len(found) == len({worker for worker, _, _ in found}) == len({at for _, _, at in found})


@pytest.mark.level("nightly")
def test_a_failing_test_shows_what_its_cluster_saw(pytester: pytest.Pytester) -> None:
    pytester.makepyfile(
        """
        def test_lost(ottla_cluster, ottla_consumer):
            topic = ottla_cluster.topic()
            ottla_cluster.send(topic, ["1"])
            ottla_consumer.subscribe([topic])
            assert ottla_consumer.poll(60)
            with ottla_cluster.kill_leader(topic):
                ottla_cluster.wait_until(lambda: ottla_cluster.lag("nobody") == 0, timeout=0.1)
        """
    )
    result = pytester.runpytest_subprocess()
    result.assert_outcomes(failed=1)
    result.stdout.fnmatch_lines(
        [
            "*TimedOutError: condition not met within 0.1 s: *last seen: lag(nobody) = -1",
            "*Ottla: leader changes*",
            "*leading partition=test_lost-*cause=new partition*",
            "*test: node * is killed*",
            "*leading partition=test_lost-*was fenced*",
            "*Ottla: warnings of the nodes*",
            "*peer is gone*",
            "*Ottla: groups*",
            "test_lost-group-1: *",
        ]
    )


@pytest.mark.level("nightly")
def test_a_refusal_is_shown_at_the_line_of_the_test(pytester: pytest.Pytester) -> None:
    pytester.makepyfile(
        """
        def test_it(ottla_cluster):
            ottla_cluster.send("no-such", ["1"])
        """
    )
    result = pytester.runpytest_subprocess()
    result.assert_outcomes(failed=1)
    result.stdout.fnmatch_lines(["> *ottla_cluster.send(*", "E *there is no topic 'no-such'*"])
    assert "/ottla/" not in result.stdout.str().partition("= FAILURES =")[2]


@pytest.mark.level("nightly")
@pytest.mark.parametrize(
    ("mark", "said"),
    [
        ("settings={'log.retention.hour': '1'}", "*unknown key log.retention.hour*did you mean*"),
        ("settings={'listeners': 'KAFKA://:1'}", "*listeners cannot be set for embedded nodes*"),
        ("node=3", "*has no argument node; it accepts fresh, nodes, settings, processes and secure*"),
        ("nodes=0", "*nodes=0 is invalid*"),
    ],
)
def test_an_invalid_marker_gets_a_one_sentence_error(pytester: pytest.Pytester, mark: str, said: str) -> None:
    pytester.makepyfile(
        f"""
        import pytest

        @pytest.mark.ottla({mark})
        def test_it(ottla_cluster):
            pass
        """
    )
    result = pytester.runpytest_subprocess()
    result.assert_outcomes(errors=1)
    result.stdout.fnmatch_lines([said])
    assert "Traceback" not in result.stdout.str()


def test_a_test_without_fixtures_imports_no_broker_code(pytester: pytest.Pytester) -> None:
    pytester.makepyfile(
        """
        import sys

        def test_it():
            assert "ottla.testing.plugin" in sys.modules
            loaded = [each for each in sys.modules if each.partition(".")[0] in ("ottla", "grpc")]
            assert sorted(loaded) == ["ottla", "ottla.testing", "ottla.testing.plugin"]
        """
    )
    pytester.runpytest_subprocess().assert_outcomes(passed=1)


@pytest.mark.level("nightly")
def test_the_command_line_wins_over_the_file(pytester: pytest.Pytester) -> None:
    pytester.makeini(f"{INI}ottla_nodes = 2\nottla_settings =\n  num.partitions=3\n")
    pytester.makepyfile(
        """
        def test_it(ottla_cluster, pytestconfig):
            assert len(ottla_cluster.nodes) == (pytestconfig.getoption("ottla_nodes") or 2)
        """
    )
    pytester.runpytest_subprocess().assert_outcomes(passed=1)
    pytester.runpytest_subprocess("--ottla-nodes", "1").assert_outcomes(passed=1)


@pytest.mark.level("nightly")
@pytest.mark.parametrize(
    ("line", "said"),
    [
        ("ottla_nodes = two", "ottla_nodes = 'two': there must be at least one node"),
        ("ottla_settings = num.partitions:3", "ottla_settings: 'num.partitions:3' is not key=value"),
    ],
)
def test_a_config_file_mistake_gets_a_one_sentence_error(pytester: pytest.Pytester, line: str, said: str) -> None:
    pytester.makeini(f"{INI}{line}\n")
    pytester.makepyfile("def test_it(ottla_cluster): pass")
    result = pytester.runpytest_subprocess()
    result.assert_outcomes(errors=1)
    result.stdout.fnmatch_lines([said])
    assert "clusters.py" not in result.stdout.str()


@pytest.mark.level("nightly")
def test_a_coroutine_in_trio_is_told_that_clients_need_asyncio(pytester: pytest.Pytester) -> None:
    pytester.makepyfile(
        """
        import pytest

        @pytest.fixture
        def anyio_backend():
            return "trio"

        @pytest.mark.anyio
        async def test_it(ottla_producer):
            pass
        """
    )
    result = pytester.runpytest_subprocess()
    result.assert_outcomes(failed=1)
    result.stdout.fnmatch_lines(["*need asyncio*ottla.sync in a thread*"])


@pytest.mark.level("nightly")
def test_ctrl_c_in_a_fault_ends_the_session(pytester: pytest.Pytester) -> None:
    pytester.makepyfile(
        """
        def test_it(ottla_cluster):
            with ottla_cluster.kill(1, 2):
                raise KeyboardInterrupt
        """
    )
    result = pytester.runpytest_subprocess()
    assert result.ret == pytest.ExitCode.INTERRUPTED


@pytest.mark.level("nightly")
def test_a_test_that_runs_out_of_time_in_a_fault_harms_no_other(pytester: pytest.Pytester) -> None:
    pytester.makepyfile(
        """
        import threading, pytest

        @pytest.mark.timeout(3, method="signal", func_only=True)
        def test_hangs(ottla_cluster):
            with ottla_cluster.kill(1, 2):
                threading.Event().wait()

        def test_goes_on(ottla_cluster):
            topic = ottla_cluster.topic()
            ottla_cluster.send(topic, ["1"])
            assert ottla_cluster.in_sync(topic)
        """
    )
    result = pytester.runpytest_subprocess()
    result.assert_outcomes(passed=1, failed=1)
    result.stdout.fnmatch_lines(["*Timeout*"])


@pytest.mark.level("nightly")
def test_unittest_has_a_case_of_its_own(pytester: pytest.Pytester) -> None:
    pytester.makepyfile(
        """
        import unittest
        from ottla.testing import OttlaTestCase

        class BillingTest(OttlaTestCase):
            def test_it(self):
                topic = self.cluster.topic()
                with self.cluster.kill_leader(topic):
                    self.cluster.send(topic, ["kept"])
                self.assertEqual(len(self.cluster.read(topic, 1)), 1)

        if __name__ == "__main__":
            unittest.main()
        """
    )
    result = pytester.runpython(pytester.path / f"{pytester._name}.py")
    assert result.ret == 0, result.stderr.str()


@pytest.mark.level("nightly")
def test_every_cluster_gets_the_topics_of_the_file(pytester: pytest.Pytester) -> None:
    pytester.makeini(example("topics/pytest"))
    tables = example("topics/file"), example("topics/rights")
    pytester.makefile(".toml", topics="\n".join(tables))
    pytester.makepyfile(
        """
        import pytest

        def test_shared(ottla_admin):
            assert len(ottla_admin.topics(["orders"])[0].partitions) == 6

        @pytest.mark.ottla(nodes=1, secure=True)
        def test_small_and_secure(ottla_admin):
            assert len(ottla_admin.topics(["orders"])[0].partitions[0].replicas) == 1
            assert len(ottla_admin.acls()) == 2
        """
    )
    result = pytester.runpytest_subprocess()
    result.assert_outcomes(passed=2)
    assert "differs" not in result.stdout.str()
    pytester.makefile(".toml", topics='[[topics]]\nname = "a"\npartitions = 0')
    pytester.runpytest_subprocess("-k", "small").stdout.fnmatch_lines(["*topics.toml:3: partitions=0*"])
