"""Makes a cluster match a topic file.

Nothing is remembered between two runs: each one reads the cluster, plans, and makes the missing changes. So a run may
be repeated after an interruption. If another process makes one of the changes first, the run plans again.
"""

import asyncio
from collections import Counter, defaultdict
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

from ottla.client.admin import Admin
from ottla.client.errors import BrokerError, ClientError
from ottla.client.security.client_config import BootstrapOrConfig
from ottla.common.text_files import PLAN_BYTES_MAX, TextFileError, read_text
from ottla.errors import ErrorCode
from ottla.kraft.metadata.acl_changes import ACLS_PER_REQUEST
from ottla.kraft.metadata.acls import Acl
from ottla.topic_files import planning
from ottla.topic_files.model import (
    PARTITIONS,
    REPLICAS,
    OnProgress,
    Subject,
    TopicFile,
    TopicFileError,
    acl_message,
    no_progress,
)
from ottla.topic_files.ottla_snapshot import read_for_plan
from ottla.topic_files.parsing import parse
from ottla.topic_files.planning import Difference, Plan

PAUSE_S = 0.5
WAIT_S = 30.0
"""How long `create_missing` waits for a cluster that has just started."""
CONFLICTS_MAX = 10
"""For each topic. The controller refuses a second change as soon as it has the first, but reads show only commits."""
_CONFLICTS = (ErrorCode.TOPIC_ALREADY_EXISTS, ErrorCode.INVALID_PARTITIONS)
"""The errors of a change that another process has just made."""

Select = Callable[[Plan], Sequence[Difference]]
"""Chooses the differences of a plan that are applied. It may raise."""


def read_file(path: Path) -> TopicFile:
    """Read and check a file. Raises TopicFileError."""
    try:
        text = read_text(path, bytes_max=PLAN_BYTES_MAX)
    except TextFileError as error:
        raise TopicFileError([str(error)]) from None
    return parse(text, str(path))


def everything(plan: Plan) -> Sequence[Difference]:
    """Select all differences."""
    return plan.differences


def creations(plan: Plan) -> Sequence[Difference]:
    """Select what is missing, and leave what exists as it is."""
    return planning.creations(plan.differences)


class Applier:
    """Applies one file to one cluster. Its methods raise TopicFileError and ClientError.

    It keeps trying for `wait_s` seconds while the cluster is unavailable.
    """

    def __init__(self, admin: Admin, file: TopicFile, wait_s: float = 0, on_progress: OnProgress = no_progress) -> None:
        self._admin = admin
        self._file = file
        self._wait_s = wait_s
        self._on_progress = on_progress
        self.applied: list[Difference] = []
        """The changes that this object has made."""

    async def check(self, select: Select = everything) -> Plan:
        """Return the plan, if the cluster would accept the selected differences. Nothing is changed."""
        return await self._run(select, validate_only=True)

    async def apply(self, select: Select = everything) -> Plan:
        """Make the selected changes, after `check`. Returns the plan with the differences that remain."""
        plan = await self._run(select, validate_only=False)
        applied = set(self.applied)
        return plan._replace(differences=[difference for difference in plan.differences if difference not in applied])

    async def _run(self, select: Select, *, validate_only: bool) -> Plan:
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + self._wait_s
        conflicts: Counter[Subject] = Counter()
        while True:
            try:
                plan = planning.plan(self._file, await read_for_plan(self._admin, self._file, self._on_progress))
                if await self._send_all(select(plan), conflicts, validate_only=validate_only):
                    return plan
            except ClientError as error:
                if not error.retriable or loop.time() >= deadline_s:
                    raise
            await asyncio.sleep(PAUSE_S)

    async def _send_all(
        self, selected: Sequence[Difference], conflicts: Counter[Subject], *, validate_only: bool
    ) -> bool:
        """Send the requests of a plan. Returns False after a conflict: the plan must be made again."""
        errors = [f"{self._place(difference)}: {difference.error}" for difference in selected if difference.error]
        requests = _by_request([difference for difference in selected if not difference.error])
        is_current = True
        for done, differences in enumerate(requests):
            if errors and not validate_only:
                break
            self._on_progress(done, len(requests))
            subject = differences[0].subject
            try:
                await self._send(differences, validate_only=validate_only)
                self.applied += () if validate_only else differences
            except BrokerError as error:
                if error.retriable:
                    raise
                if error.code in _CONFLICTS and conflicts[subject] < CONFLICTS_MAX:
                    conflicts[subject] += 1
                    is_current = False
                else:
                    errors.append(f"{self._place(differences[0])}: {error}{_HINTS.get(error.code, '')}")
        if errors:
            raise TopicFileError(list(dict.fromkeys(errors)))
        return is_current

    async def _send(self, differences: Sequence[Difference], *, validate_only: bool) -> None:
        admin, first = self._admin, differences[0]
        subject = first.subject
        if not isinstance(subject, str):
            if validate_only:
                return  # The parser has made the controller's checks.
            if isinstance(subject, Acl):
                acls = [difference.subject for difference in differences]
                await admin.create_acls([acl_message(acl) for acl in acls if isinstance(acl, Acl)])
            else:
                rates = {difference.key: float(difference.new) for difference in differences}
                await admin.alter_client_quotas(dict(subject), set_=rates)
        elif first.old is None:
            settings = dict(self._file.topics[subject])
            partitions, replicas = (int(settings.pop(key, -1)) for key in (PARTITIONS, REPLICAS))
            await admin.create_topic(
                subject,
                partitions=partitions,
                replication_factor=replicas,
                configs=settings,
                validate_only=validate_only,
            )
        elif first.key == PARTITIONS:
            # The plan has marked it as a risk, which its selection has accepted.
            await admin.create_partitions(subject, int(first.new), move_keys=True, validate_only=validate_only)
        else:
            settings = {difference.key: difference.new for difference in differences}
            await admin.alter_topic_configs(subject, set_=settings, validate_only=validate_only)

    def _place(self, difference: Difference) -> str:
        if isinstance(difference.subject, Acl) and difference.error:
            # All ACLs have the same reason.
            return self._file.place(self._file.acls[0])
        return self._file.place(difference.subject, difference.key)


_MAY_BE_HIDDEN = "; to compare an existing topic, this login needs the rights DESCRIBE and DESCRIBE_CONFIGS on it"
_HINTS: Mapping[ErrorCode, str] = {
    ErrorCode.INVALID_REPLICATION_FACTOR: "; --replicas N fits the file to a smaller cluster",
    ErrorCode.TOPIC_ALREADY_EXISTS: _MAY_BE_HIDDEN,
    ErrorCode.TOPIC_AUTHORIZATION_FAILED: _MAY_BE_HIDDEN,
}


def _by_request(differences: Sequence[Difference]) -> list[list[Difference]]:
    """Group differences in their order. The settings of a topic change at once, because they are checked together."""
    requests: dict[object, list[Difference]] = defaultdict(list)
    for number, difference in enumerate(differences):
        if isinstance(difference.subject, Acl):
            requests[number // ACLS_PER_REQUEST].append(difference)
        else:
            requests[difference.subject, difference.key == PARTITIONS].append(difference)
    return list(requests.values())


async def create_missing(bootstrap: BootstrapOrConfig, file: TopicFile) -> tuple[Sequence[Difference], Plan]:
    """Create what a cluster lacks. Returns the changes, and the plan with the other differences."""
    async with Admin(bootstrap) as admin:
        applier = Applier(admin, file, WAIT_S)
        await applier.check(creations)
        plan = await applier.apply(creations)
    return applier.applied, plan
