"""Finds the problems of a cluster, and says what to do about each. Pure."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Literal, NamedTuple
from urllib.parse import quote

from msgspec import Struct

from ottla.cluster.console.history.messages import NodeVitals
from ottla.cluster.console.views.group_responses import GroupSummary
from ottla.cluster.metrics.positions import STUCK_S
from ottla.common.commands import command_line
from ottla.common.disk_space import is_filling_up, space_advice
from ottla.common.health_rules import expires_soon, is_far_behind, runs_out_of_files
from ottla.common.hosts import Hosts
from ottla.common.wording import counted
from ottla.kraft.metadata.degradation import Degradation, Reason

HealthLevel = Literal["ok", "warning", "critical"]
ProblemLevel = Literal["notice", "warning", "critical"]

DAY_MS = 86_400_000
NAMED_MAX = 3
_REMEDIES = {
    Reason.NO_FILE_DESCRIPTORS: "Raise its limit (`ulimit -n`), or close connections to it.",
    Reason.SLOW_DISK: "Check the disk, and whether other programs are using it.",
    Reason.SLOW_RESPONSES: "Check its host's CPU, memory and network.",
}


class Problem(Struct, frozen=True):
    """Something that needs attention. advice: has commands in backticks. page: the console's path that shows more.

    A notice does not change the health.
    """

    level: ProblemLevel
    text: str
    advice: str
    page: str


class ClusterHealth(Struct, frozen=True):
    """The condition of the cluster in one sentence."""

    level: HealthLevel
    sentence: str


class PartitionFaults(NamedTuple):
    """Numbers of partitions by topic. Each partition is counted only under its most serious fault."""

    offline: Mapping[str, int] = {}
    under_min_isr: Mapping[str, int] = {}
    under_replicated: Mapping[str, int] = {}
    shared_host: Mapping[str, int] = {}
    full_disks: Mapping[str, int] = {}
    """Partitions that have enough in-sync replicas, but too few with room for a record."""


class MetadataFacts(NamedTuple):
    """The facts that a node knows without asking others."""

    nodes: int
    unavailable: Sequence[int] = ()
    """The nodes that are fenced or unreachable."""
    no_lease: bool = False
    """Whether this node lacks a lease."""
    partitions: PartitionFaults = PartitionFaults()
    full_disks: Sequence[int] = ()
    wrong_clocks: Sequence[int] = ()
    is_backup_overdue: bool = False
    degradations: Sequence[Degradation] = ()
    replaceable: Collection[int] = ()
    """The nodes whose replicas all have a place on other nodes."""


def replaceable_nodes(nodes: Collection[int], fenced: Collection[int], hosts: Hosts, most_replicas: int) -> set[int]:
    """Return the nodes without which enough hosts serve for the partition with the most replicas."""
    serving = {*nodes}.difference(fenced)
    return {node_id for node_id in nodes if hosts.count(serving - {node_id}) >= most_replicas}


def health_of(nodes: int, problems: Sequence[Problem]) -> ClusterHealth:
    """Return the health of a cluster, which names at most two problems.

    Args:
        problems: The most serious first.
    """
    serious = [problem for problem in problems if problem.level != "notice"]
    if not serious:
        serving = "The node is up" if nodes == 1 else f"All {nodes} nodes are up"
        return ClusterHealth("ok", f"{serving}, and all partitions are in sync.")
    sentence = serious[0].text
    if len(serious) > 1:
        sentence = f"{sentence[:-1]}, and {serious[1].text[0].lower()}{serious[1].text[1:]}"
    return ClusterHealth("critical" if serious[0].level == "critical" else "warning", sentence)


def most_serious_first(problems: Sequence[Problem]) -> list[Problem]:
    """Sort problems by their level, and keep the order within a level."""
    return sorted(problems, key=lambda problem: ("critical", "warning", "notice").index(problem.level))


def metadata_problems(facts: MetadataFacts) -> Iterator[Problem]:
    """Yield the problems of the quorum, the brokers, the partitions and the backup."""
    if facts.no_lease:
        advice = "Its view may be stale. Start the stopped voters; `ottla quorum describe` lists them."
        yield Problem(
            "critical", "This node cannot reach a controller and rejects all reads and writes.", advice, "/quorum"
        )
    if facts.unavailable:
        yield _unavailable_nodes(facts)
    for fault in facts.degradations:
        remedy = _REMEDIES.get(fault.reason, "Check the network between the two nodes.")
        advice = f"{remedy} Other nodes take over where they can, until it has recovered."
        yield Problem("warning", f"Node {fault.node_id} is degraded: {fault.description}.", advice, "/brokers")
    # Without a lease, partitions that the stale metadata calls under-replicated may be unavailable already.
    yield from _partition_problems(
        facts.partitions._replace(under_replicated={}) if facts.no_lease else facts.partitions
    )
    for node_id in facts.full_disks:
        advice = "Enlarge the volume, or delete records. `ottla topics list` shows the topics."
        yield Problem("warning", f"The disk of node {node_id} is full.", advice, "/topics")
    for node_id in facts.wrong_clocks:
        advice = (
            "Correct it, for example with `chronyc makestep`. Until then the node does not delete any data based on "
            "age."
        )
        yield Problem("warning", f"The clock of node {node_id} differs from the others'.", advice, "/brokers")
    if facts.is_backup_overdue and not facts.no_lease:
        advice = "A restore would lose everything since the last restore point. `ottla backup status` says why."
        yield Problem("warning", "The backup is overdue.", advice, "/brokers")


def _unavailable_nodes(facts: MetadataFacts) -> Problem:
    """Return one problem for all of them, so that the health's sentence names them all."""
    *others, last = facts.unavailable
    subject = f"Nodes {', '.join(map(str, others))} and {last} are" if others else f"Node {last} is"
    advice = (
        f"{start_advice(facts.unavailable)} If a node is running, its log says why it does not serve. "
        "`ottla cluster check --wait 30s` waits for it. If it is lost, start it with an empty data directory: it "
        "copies its partitions from their other replicas."
    )
    if facts.no_lease:
        # An empty directory is no remedy while a majority may be missing.
        advice = f"{start_advice(facts.unavailable)} If a node is running, check the network to it."
    else:
        advice += "".join(_move_advice(node_id, facts.replaceable) for node_id in facts.unavailable)
    return Problem("critical" if facts.no_lease else "warning", f"{subject} unavailable.", advice, "/brokers")


def start_advice(node_ids: Sequence[int]) -> str:
    """Return how to start nodes. A node does not know how the others were started."""
    commands = " and ".join(f"`{command_line('ottla local start {}', node_id)}`" for node_id in node_ids)
    return (
        f"Start {'it' if len(node_ids) == 1 else 'them'} with {commands} if the cluster is from `ottla local up`. "
        "Otherwise use `docker compose start`, or `systemctl start ottla` on the node's machine."
    )


def _move_advice(node_id: int, replaceable: Collection[int]) -> str:
    if node_id not in replaceable:
        return ""
    return f" Or move its replicas to other nodes: `{command_line('ottla topics reassign --move-off {}', node_id)}`."


def _partition_problems(faults: PartitionFaults) -> Iterator[Problem]:
    if faults.offline:
        advice = "Reads and writes fail. `ottla cluster check` shows what is needed to elect a leader."
        yield _of_partitions("critical", faults.offline, ("has no leader", "have no leader"), advice)
    if faults.under_min_isr:
        advice = "Writes with acks=all fail. Start the missing nodes; `ottla cluster describe` shows them."
        verbs = ("has too few in-sync replicas for writes", "have too few in-sync replicas for writes")
        yield _of_partitions("critical", faults.under_min_isr, verbs, advice)
    if faults.full_disks:
        advice = "Writes with acks=all fail. Enlarge the volumes, or delete records."
        verbs = ("rejects writes because of full disks", "reject writes because of full disks")
        yield _of_partitions("critical", faults.full_disks, verbs, advice)
    if faults.under_replicated:
        advice = "Another failure may make them unavailable. `ottla cluster check --wait 30s` waits for the replicas."
        yield _of_partitions(
            "warning", faults.under_replicated, ("is under-replicated", "are under-replicated"), advice
        )
    if faults.shared_host:
        advice = "These replicas would fail together. `ottla cluster describe` says how to separate them."
        verbs = ("has several replicas on one host", "have several replicas on one host")
        yield _of_partitions("warning", faults.shared_host, verbs, advice)


def _of_partitions(level: ProblemLevel, topics: Mapping[str, int], verbs: tuple[str, str], advice: str) -> Problem:
    count, names = sum(topics.values()), sorted(topics, key=lambda name: (name.startswith("__"), name))
    label = names[0] if len(names) == 1 else f"{len(names)} topics"
    more = " and others" if len(names) > NAMED_MAX else ""
    named = f"They belong to {', '.join(names[:NAMED_MAX])}{more}. " if len(names) > 1 else ""
    page = f"/topics/{names[0]}" if len(names) == 1 else "/topics"
    return Problem(level, f"{counted(count, 'partition')} of {label} {verbs[count != 1]}.", named + advice, page)


def silent_node_problem(node_id: int) -> Problem:
    """Return the problem of a node that holds a lease but has not sent its state."""
    advice = "Its metrics are missing. It may be overloaded, run an older release, or have console.enable=false."
    return Problem("notice", f"Node {node_id} is not responding to the console.", advice, "/brokers")


def node_problems(
    node_id: int,
    status: NodeVitals,
    now_ms: int,
    replaceable: Collection[int] = (),
    without_retention: Mapping[str, int] = {},
    with_groups: Collection[str] = (),
) -> Iterator[Problem]:
    """Yield the problems that only a node itself knows. without_retention: its bytes of each such topic."""
    node, page = f"Node {node_id}", "/brokers"
    if status.lost_logs:
        advice = f"Its log shows the disk error. Repair the disk, and restart it.{_move_advice(node_id, replaceable)}"
        yield Problem("critical", f"{node} has lost {counted(status.lost_logs, 'log')}.", advice, page)
    if status.damaged_replicas:
        text = f"{node} has {counted(status.damaged_replicas, 'damaged replica')}."
        advice = "The node repairs them if another replica has a copy. `ottla cluster check` shows whether one does."
        yield Problem("critical", text, advice, page)
    if status.stray_logs:
        text = f"{node} has {counted(status.stray_logs, 'stray log')}."
        advice = (
            "These records are missing from their topics, and may have been acknowledged. `ottla stray-logs list` "
            "shows them."
        )
        yield Problem("critical", text, advice, page)
    free_bytes, total_bytes = status.disk_free_bytes, status.disk_total_bytes
    if is_filling_up(free_bytes=free_bytes, total_bytes=total_bytes, logs_bytes=status.logs_bytes):
        text = f"{node} has {free_bytes / total_bytes:.0%} of its disk space left."
        yield Problem("warning", text, space_advice(without_retention, with_groups), "/topics")
    if runs_out_of_files(status.open_files, status.open_files_max):
        text = f"{node} has opened {status.open_files:,} of at most {status.open_files_max:,} files."
        yield Problem("warning", text, "Raise its limit (`ulimit -n`), and restart it.", page)
    if status.certificates_invalid:
        advice = "It still uses the previous ones, but would fail to restart. Its log says what is wrong."
        yield Problem("warning", f"The certificate files of node {node_id} are invalid.", advice, page)
    expiry_ms = status.certificate_expiry_ms
    if expiry_ms is not None and expires_soon((expiry_ms - now_ms) / DAY_MS):
        days = (expiry_ms - now_ms) // DAY_MS
        when = "has expired" if days < 0 else f"expires in {counted(days, 'day')}" if days else "expires within a day"
        advice = "Renew it. The node loads the new files without a restart."
        yield Problem("critical" if days < 0 else "warning", f"A certificate of node {node_id} {when}.", advice, page)


def held_records_problem(topic: str, count: int) -> Problem:
    """Return the problem of a topic that refuses scheduled records which are due."""
    text = f"{counted(count, 'scheduled record is', 'scheduled records are')} held back from {topic}."
    advice = f"`{command_line('ottla scheduled list {}', topic)}` says why. Remove the cause, or cancel them."
    return Problem("warning", text, advice, f"/topics/{topic}/scheduled")


def group_problems(group: GroupSummary) -> Iterator[Problem]:
    """Yield the problems of a group. A group without members may have been stopped on purpose."""
    name, in_url = group.group, quote(group.group, safe="")
    why, page = f"`{command_line('ottla groups describe {}', name)}` says why.", f"/groups/{in_url}"
    behind = counted(group.lag or 0, "record")
    if group.pause is not None:
        resume = f"`{command_line('ottla groups resume {}', name)}` ends the pause."
        yield Problem("notice", f"Group {name} was paused by {group.pause.principal}.", resume, page)
    elif group.is_outage:
        text = f"The handlers of group {name} are failing for many keys."
        yield Problem(
            "critical",
            text,
            f"`{command_line('ottla retries list {}', name)}` shows the errors.",
            f"/retries?group={in_url}",
        )
    elif group.stuck:
        yield Problem("warning", f"Group {name} is stuck {behind} behind.", why, page)
    elif not group.members and (group.lag_s or 0) >= STUCK_S and not group.waits_for_transaction:
        yield Problem(
            "notice",
            f"Group {name} has no members and is {behind} behind.",
            f"Start a consumer. `{command_line('ottla groups describe {}', name)}` shows its offsets.",
            page,
        )
    elif group.waits_for_transaction:
        advice = f"`{command_line('ottla groups describe {}', name)}` shows which one."
        yield Problem("warning", f"Group {name} is waiting for an open transaction.", advice, page)
    elif group.members and is_far_behind(group.lag_s or 0):
        yield Problem(
            "warning", f"Group {name} is {counted(round((group.lag_s or 0) / 60), 'minute')} behind.", why, page
        )
    if group.dead_letters:
        at_least = "at least " * group.may_have_more_dead_letters
        text = f"Group {name} has {at_least}{counted(group.dead_letters, 'dead letter')}."
        advice = f"Redrive or discard them. `{command_line('ottla dead-letters list {}', name)}` shows the errors."
        yield Problem("warning", text, advice, f"/dead-letters?group={in_url}")
