"""Turns the options of `ottla chaos run` into the cluster under test, and into the instances of a service."""

import os
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

from ottla.chaos.errors import ChaosError
from ottla.chaos.scenario import ChaosScenario
from ottla.chaos.targets.compose import ComposeTarget
from ottla.chaos.targets.compose_project import ComposeProject
from ottla.chaos.targets.hooks import HookTarget, local_target
from ottla.chaos.targets.ports import ChaosTarget, ServiceInstances
from ottla.chaos.targets.processes import ProcessTarget
from ottla.chaos.targets.service_containers import ServiceContainers
from ottla.chaos.targets.service_processes import ServiceProcesses
from ottla.client.security.client_config import ENVIRONMENT_VARIABLE, default_config
from ottla.client.security.client_settings import PROXY

IN_COMPOSE_VARIABLE = "CHAOS_IN_COMPOSE"
"""deploy/compose/chaos.yml sets it, and so do the compose files that users copy from the guide."""


class ClusterOptions(NamedTuple):
    """The options that choose a cluster. Without any, the test starts one, or uses the compose project around it."""

    nodes: int | None
    folder: Path | None
    compose: str
    bootstrap: str
    hooks: Mapping[str, str]


@contextmanager
def chosen_target(
    scenario: ChaosScenario, options: ClusterOptions, out: Path
) -> Iterator[tuple[ChaosTarget, ServiceInstances | None]]:
    """Find the cluster, and the scenario's service if it has one. Nothing is started. Raises ChaosError."""
    app, has_project = scenario.service, bool(options.compose or os.environ.get(IN_COMPOSE_VARIABLE))
    needs_project = app is not None and bool(app.service)
    # For a compose service, --compose may name only its project.
    clusters = options.nodes, options.folder, options.bootstrap, options.compose and not needs_project
    if sum(map(bool, clusters)) > 1 or (options.hooks and not options.bootstrap):
        raise ChaosError("choose one cluster: --nodes, --dir, --compose, or --bootstrap with --hook")
    if needs_project and not has_project:
        raise ChaosError("`service` needs its project: use deploy/compose/chaos.yml, or --compose 'docker compose'")
    is_in_project = has_project and not (options.nodes or options.folder or options.bootstrap)
    with ExitStack() as stack:
        project = None
        if needs_project or is_in_project:
            project = stack.enter_context(closing(ComposeProject(options.compose)))
        target: ChaosTarget
        if options.bootstrap:
            target = HookTarget(options.bootstrap, options.hooks)
        elif options.folder:
            target = local_target(options.folder)
        elif project is not None and is_in_project:
            target = _compose_target(project, stack)
        else:
            # A cluster that this command starts has no security.
            os.environ.pop(ENVIRONMENT_VARIABLE, None)
            target = ProcessTarget(scenario, out)
        if target.target_type != "new" and (config := default_config()) and config.credentials().uses_proxy:
            raise ChaosError(f"a test must reach the nodes directly: remove {PROXY} from the client configuration")
        if app is None:
            yield target, None
        else:
            yield target, ServiceContainers(app, project) if project and app.service else ServiceProcesses(app)


def _compose_target(project: ComposeProject, stack: ExitStack) -> ComposeTarget:
    target = ComposeTarget(project)
    if project.is_inside and not os.environ.get(ENVIRONMENT_VARIABLE):
        login = target.copy_login(Path(stack.enter_context(TemporaryDirectory())))
        if login is not None:
            os.environ[ENVIRONMENT_VARIABLE] = str(login)
    return target
