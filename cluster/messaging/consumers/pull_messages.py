"""What the node that has a call of Pull or Acknowledge sends to the coordinator of its group."""

from collections.abc import Sequence

import msgspec

from ottla.cluster.messaging.consumers.in_flight_records import DeliveredRecord
from ottla.cluster.messaging.consumers.nacks import NegativeAck
from ottla.cluster.peers.network import TrafficClass
from ottla.cluster.peers.rpc import RpcMethod
from ottla.cluster.security.caller import Caller

ATTEMPT_S = 5.0
"""How long one attempt waits for records or leases. A coordinator that does not answer may have been replaced."""


class Receive(msgspec.Struct, frozen=True, tag=True):
    """Requests records and leases them for `deadline_ms`."""

    caller: Caller
    group: str
    pull_id: str
    """Identifies the client's call."""
    topics: tuple[str, ...]
    max_records: int
    max_bytes: int
    wait_ms: int
    deadline_ms: int
    priorities: dict[str, int] = {}
    dead_letter_expired: bool = False
    max_deliveries: int = 0
    """It applies to the nacks and the deadline of the returned records; 0 is no limit."""
    latest: bool = False
    is_last: bool = False
    """Whether the client gets the reply even if it has no records."""


class Acknowledge(msgspec.Struct, frozen=True, tag=True, rename={"nack": "refuse"}):
    """Acknowledges or refuses records, or extends their leases."""

    caller: Caller
    group: str
    ack: Sequence[str]
    nack: Sequence[NegativeAck]
    extend: Sequence[str]

    def ack_ids(self) -> list[str]:
        """Return the ids of all records in this request."""
        return [*self.ack, *(nack.ack_id for nack in self.nack), *self.extend]


class ReturnRecords(msgspec.Struct, frozen=True, tag=True):
    """Returns records whose client has disconnected or did not receive them."""

    caller: Caller
    group: str
    pull_id: str
    ack_ids: Sequence[str] = ()


PullQuery = Receive | Acknowledge | ReturnRecords


class PullReply(msgspec.Struct, frozen=True):
    """The coordinator's reply."""

    records: Sequence[DeliveredRecord] = ()
    """The records that `Receive` has leased."""
    lost: Sequence[str] = ()
    """The ids of an `Acknowledge` that came too late."""
    deleted: int = 0
    """How many records were deleted before the group read them."""
    failures: dict[str, str] = {}
    """Why the previous deliveries of the records have failed, by ack id."""


PULL: RpcMethod[PullQuery, PullReply] = RpcMethod("Pull", PullQuery, PullReply, TrafficClass.CLIENTS)
"""Sent to the coordinator of a group."""
