"""h2spec checks a node's gRPC listener against the specifications of HTTP/2 and HPACK."""

import asyncio
import subprocess
import xml.etree.ElementTree as ET
from pathlib import Path

import ngh2
import pytest

from tests.compat.clients.programs import go
from tests.support.timeouts import LIMIT_S

pytestmark = [pytest.mark.level("nightly"), pytest.mark.needs("go")]
H2SPEC = "github.com/summerwind/h2spec/cmd/h2spec"
FAILED_BY_THE_LIBRARY = {
    "http2/5.1.1: Sends stream identifier that is numerically smaller than previous",
    "http2/5.1: closed: Sends a DATA frame",
    "http2/5.1: closed: Sends a DATA frame after sending RST_STREAM frame",
    "http2/5.1: closed: Sends a HEADERS frame",
    "http2/5.1: closed: Sends a HEADERS frame after sending RST_STREAM frame",
    "http2/5.3.1: Sends PRIORITY frame that depend on itself",
    "http2/6.3: Sends a PRIORITY frame with 0x0 stream identifier",
    "http2/6.9.1: Sends multiple WINDOW_UPDATE frames increasing the flow control window to above 2^31-1 on a stream",
}
"""A bare server on the library fails these, too."""


class BareServer(asyncio.Protocol):
    """Answers each complete request, and leaves all else to the library."""

    def connection_made(self, transport):
        self.transport, self.h2 = transport, ngh2.Connection(ngh2.Role.SERVER)
        self.h2.initiate_connection()
        transport.write(self.h2.data_to_send())

    def data_received(self, data):
        try:
            self.h2.receive_data(data)
            events = self.h2.events()
            closed = {event.stream_id for event in events if isinstance(event, ngh2.StreamClosed)}
            for event in events:
                is_last = isinstance(event, ngh2.TrailersReceived) or getattr(event, "end_stream", False)
                if is_last and event.stream_id not in closed:
                    self.h2.send_response(event.stream_id, [(b":status", b"200")])
                    self.h2.send_data(event.stream_id, b"a response", end_stream=True)
            self.transport.write(self.h2.data_to_send())
            if not (self.h2.want_read or self.h2.want_write):
                self.transport.close()
        except ngh2.NGH2Error, ValueError:
            self.transport.close()


def results_of(command, port, report):
    """Return the failed cases, and the number of passed ones."""
    options = ["--host", "127.0.0.1", "--port", str(port), "--junit-report", str(report)]
    subprocess.run([*command, *options], check=False, timeout=LIMIT_S)
    cases = list(ET.parse(report).iter("testcase"))
    failed = [case for case in cases if case.find("failure") is not None or case.find("error") is not None]
    return {f"{case.get('package')}: {case.get('classname')}" for case in failed}, sum(not len(case) for case in cases)


@pytest.fixture(scope="module")
def h2spec(tmp_path_factory):
    return go(Path(__file__).with_name("h2spec"), H2SPEC, tmp_path_factory.mktemp("h2spec") / "h2spec")


async def test_a_listener_fails_only_the_cases_that_its_library_fails(h2spec, ottla_cluster, tmp_path):
    async with await asyncio.get_running_loop().create_server(BareServer, "127.0.0.1", 0) as bare:
        ports = {"bare": bare.sockets[0].getsockname()[1], "node": ottla_cluster.grpc.rpartition(":")[2]}
        (bare_failed, bare_passed), (failed, passed) = await asyncio.gather(
            *(asyncio.to_thread(results_of, h2spec, port, tmp_path / name) for name, port in ports.items())
        )
        bare.abort_clients()
    assert bare_failed == FAILED_BY_THE_LIBRARY
    assert failed <= FAILED_BY_THE_LIBRARY
    assert passed >= bare_passed > 130
