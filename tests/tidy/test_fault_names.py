"""A fault has one name: `power-cut` in scenarios, `PowerCut` as a class, and `power_cut` in the pytest fixture."""

import inspect
from typing import get_args, get_origin

from ottla.chaos.faults.kinds import KINDS
from ottla.lab import faults, schedules
from ottla.lab.active_fault import ActiveFault
from ottla.lab.cluster import Cluster

NOT_IN_SCENARIOS = {
    "Intercept": "changes the responses to Kafka clients",
    "FailingLogs": "is a FailingDisk that spares the metadata log",
    "SlowNetwork": "delays all messages at random; Slow adds a fixed delay to the links of one node",
    "StartAll": "ends faults",
    "HealAll": "ends faults",
    "FreeDisks": "ends faults",
}
"""The classes of the lab that no scenario has. Add one only if no kind in `KINDS` has the same meaning."""


def _class_name(name: str) -> str:
    return name.title().replace("-", "").replace("_", "")


def test_the_faults_of_the_lab_have_the_names_of_scenarios() -> None:
    classes = {
        name
        for module in (faults, schedules)
        for name, found in inspect.getmembers(module, inspect.isclass)
        if hasattr(found, "apply") and found not in (faults.Fault, faults.CutLinks)
    }
    assert classes - set(map(_class_name, KINDS)) == NOT_IN_SCENARIOS.keys()


def test_a_chaos_class_for_a_single_fault_has_its_name() -> None:
    """A class with parameters, such as `LinkFault`, defines a family of faults."""
    single = {name: type(kind) for name, kind in KINDS.items() if not inspect.signature(type(kind)).parameters}
    assert single
    assert {name: found for name, found in single.items() if found.__name__ != _class_name(name)} == {}


def test_a_method_of_the_fixture_has_the_name_of_its_fault() -> None:
    """The name may go on to say which node is affected, as in `kill_leader`."""
    results = {
        name: inspect.signature(method).return_annotation
        for name, method in inspect.getmembers(Cluster, inspect.isfunction)
        if not name.startswith("_")
    }
    injected = {name: get_args(result)[0] for name, result in results.items() if get_origin(result) is ActiveFault}
    assert injected
    assert {name: found for name, found in injected.items() if not _class_name(name).startswith(found.__name__)} == {}
