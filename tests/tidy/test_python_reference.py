"""The generated reference of the SDK has every public name."""

from importlib import import_module

import pytest

from docgen import python_api
from ottla.app.handlers import call_scopes


@pytest.mark.parametrize("module", ["ottla", "ottla.sync", "ottla.testing", "ottla.database", "ottla.django"])
def test_every_public_name_is_in_the_reference(module, monkeypatch):
    # The import of ottla.django sets these for the whole process. They must not reach the handlers of later tests.
    for scope in ("in_thread", "in_task", "on_stop"):
        monkeypatch.setattr(call_scopes, scope, None)
    public = {f"{module}.{name}" for name in import_module(module).__all__}
    assert public - set(python_api.names()) == set(), "add them to docgen/python_api.py"
