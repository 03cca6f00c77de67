"""Loads the app that the command line names."""

import importlib
import os
from importlib.util import find_spec
from pathlib import Path
from types import ModuleType

from ottla.app.app import App
from ottla.errors import ErrorCode, OttlaError


class NoAppError(OttlaError):
    """The name does not refer to an app."""

    code = ErrorCode.INVALID_REQUEST


def load(target: str) -> App:
    """Import an app by "module:name". "module" suffices if it has one app, and "module.py" is the same.

    Raises NoAppError, and exceptions of the module.
    """
    named, colon, attribute = target.partition(":")
    name = ".".join(Path(named).with_suffix("").parts) if named.endswith(".py") else named
    if not all(part.isidentifier() for part in name.split(".")) or bool(colon) != bool(attribute):
        raise NoAppError(f"{target!r} is invalid; write orders:app for the variable app in orders.py")
    _set_up_django()
    try:
        module = importlib.import_module(name)
    except ModuleNotFoundError as error:
        # Otherwise the module itself failed to import another one.
        if error.name is None or not f"{name}.".startswith(f"{error.name}."):
            raise
        raise NoAppError(f"there is no module {error.name} in {Path.cwd()}") from None
    return _named(module, attribute) if attribute else _only_app(module)


def _set_up_django() -> None:
    """Load the apps of a Django project, so that the module of the handlers can import models."""
    if "DJANGO_SETTINGS_MODULE" in os.environ and find_spec("django") is not None:
        importlib.import_module("django").setup()


def _named(module: ModuleType, attribute: str) -> App:
    value = getattr(module, attribute, None)
    if isinstance(value, App):
        return value
    what = "does not exist" if value is None else f"is not an ottla.App but of type {type(value).__name__}"
    apps = ", ".join(f"{module.__name__}:{name}" for name in _apps(module)) or "none"
    raise NoAppError(f"{module.__name__}:{attribute} {what}; apps of this module: {apps}")


def _only_app(module: ModuleType) -> App:
    apps = _apps(module)
    if len(apps) == 1:
        return next(iter(apps.values()))
    if not apps:
        raise NoAppError(f"{module.__name__} has no ottla.App; define one with app = ottla.App('a-group')")
    names = ", ".join(f"{module.__name__}:{name}" for name in apps)
    raise NoAppError(f"{module.__name__} has several apps; name one of them: {names}")


def _apps(module: ModuleType) -> dict[str, App]:
    """Return the apps by name. An app with two names is listed once."""
    apps: dict[str, App] = {}
    for name, value in vars(module).items():
        if isinstance(value, App) and value not in apps.values():
            apps[name] = value
    return apps
