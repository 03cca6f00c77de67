"""Decides on which types of clusters a scenario can run."""

from ottla.chaos.errors import ChaosError
from ottla.chaos.faults.kinds import KINDS
from ottla.chaos.scenario import APP_ROLE, ChaosScenario
from ottla.chaos.targets.ports import ACTIONS, ChaosTarget, TargetType

OPTIONS: dict[TargetType, str] = {
    "simulator": "`ottla simulate`",
    "new": "a new cluster (--nodes 3)",
    "compose": "a compose cluster",
    "hooks": "--bootstrap with --hook",
}


def target_types(scenario: ChaosScenario) -> list[TargetType]:
    """Return where a scenario can run, if the machine and the hooks allow all actions of that type."""
    return [name for name, actions in ACTIONS.items() if not _unsupported_part(scenario, name, actions)]


def check_supported(scenario: ChaosScenario, target: ChaosTarget) -> None:
    """Raise ChaosError if a scenario cannot run on a cluster."""
    if not (part := _unsupported_part(scenario, target.target_type, target.actions)):
        return
    types = target_types(scenario)
    advice = f"use {' or '.join(OPTIONS[name] for name in types)}" if types else "divide the scenario"
    if target.target_type in types:
        missing = min({action for kind in _kinds(scenario) for action in KINDS[kind].actions} - target.actions)
        if target.target_type == "hooks":
            advice = f"use --bootstrap with --hook '{missing}=COMMAND'"
        elif missing == "power-cut":
            advice = "run the test as root on Linux with e2fsprogs and loop devices, or use `ottla simulate`"
        else:
            advice = "use Linux, or cpu-pressure, which causes similar stalls"
    raise ChaosError(f"{part} is not available on {target.description}: {advice}")


def _unsupported_part(scenario: ChaosScenario, target_type: TargetType, actions: frozenset[str]) -> str:
    is_own = target_type in ("simulator", "new")
    if (scenario.simulator or scenario.features) and target_type != "simulator":
        return "[simulator]" if scenario.simulator else "[[features]]"
    # Storage clients may need an object store.
    if scenario.storage and scenario.storage.topics and not is_own:
        return "[storage]"
    if part := _unsupported_part_of_app(scenario, target_type):
        return part
    for name in _kinds(scenario):
        if (KINDS[name].needs_own_cluster and not is_own) or not actions >= {*KINDS[name].actions}:
            is_listed = name in _listed_kinds(scenario)
            return f"the fault {name}" if is_listed else "the outage for `delivery_timeout_seconds`"
    return ""


def _unsupported_part_of_app(scenario: ChaosScenario, target_type: TargetType) -> str:
    if scenario.app is None:
        return ""
    if not scenario.app.is_service:
        # An `ottla.App` expects new topics and a new group.
        return "" if target_type in ("simulator", "new") else "[app] with a Python file"
    if target_type == "simulator" or (scenario.app.service and target_type == "new"):
        return "[app] with `service`" if scenario.app.service else "[app] with `command`"
    is_cut = any("isolate" in rule.kinds and APP_ROLE in rule.roles for rule in scenario.faults)
    return "the fault isolate on app" if is_cut and target_type != "compose" else ""


def _kinds(scenario: ChaosScenario) -> list[str]:
    """Return the kinds of the faults of nodes, including the outage that makes a service's sends fail."""
    return _listed_kinds(scenario) + (["kill"] if scenario.service and scenario.service.outage_s else [])


def _listed_kinds(scenario: ChaosScenario) -> list[str]:
    """Return the kinds that [[faults]] has for nodes. The plan reports unknown kinds."""
    return [kind for rule in scenario.faults if {*rule.roles} != {APP_ROLE} for kind in rule.kinds if kind in KINDS]
