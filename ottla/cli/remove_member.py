"""`ottla groups remove-member`: removes a member, so that others get its partitions."""

from typing import Annotated

import typer

from ottla.cli import params, reports, runner
from ottla.cli.completion import Group
from ottla.v1.groups_pb2 import LeavingMember


def remove_member(
    group: Group,
    member: Annotated[
        list[str] | None, typer.Argument(metavar="MEMBER", help="The member id from `ottla groups describe --members`.")
    ] = None,
    instance: Annotated[
        list[str] | None, typer.Option("--instance", help="The group.instance.id of a static member. Can be repeated.")
    ] = None,
    bootstrap: params.Bootstrap = params.DEFAULT_BOOTSTRAP,
    json: params.Json = False,
) -> None:
    """Remove members from a group. A member that is still running joins again.

    Example: ottla groups remove-member billing consumer-1-8a1f
    """
    if not member and not instance:
        raise typer.BadParameter("name a member, or use --instance for a static one")

    leaving = [LeavingMember(member_id=member_id) for member_id in member or ()]
    leaving += [LeavingMember(group_instance_id=instance_id) for instance_id in instance or ()]
    runner.ask_admin(bootstrap, lambda admin: admin.remove_members(group, leaving))
    gone = [*(member or ()), *(instance or ())]
    reports.report(json, {"group": group, "removed": gone}, f"removed {', '.join(gone)} from {group}")
