"""Loads the app of a scenario."""

import inspect
import sys
from importlib.util import module_from_spec, spec_from_file_location
from pathlib import Path

from ottla.app.app import App
from ottla.chaos.errors import ChaosError

MODULE = "ottla_chaos_app"


class AppFile:
    """A Python file with an app. Each object executes it again, so that no seed sees the variables of another."""

    def __init__(self, file: str) -> None:
        """file: empty for the default app. Raises ChaosError."""
        path = Path(file).absolute() if file else Path(__file__).with_name("flaky.py")
        spec = spec_from_file_location(MODULE, path)
        if spec is None or spec.loader is None or not path.is_file():
            raise ChaosError(f"there is no Python file {path}: correct `file` in the scenario's [app]")
        if file and str(path.parent) not in sys.path:
            sys.path.insert(0, str(path.parent))
        module = sys.modules[MODULE] = module_from_spec(spec)
        try:
            spec.loader.exec_module(module)
        except Exception as error:
            raise ChaosError(f"{file} cannot be loaded: {error!r}") from error
        app = getattr(module, "app", None)
        if not isinstance(app, App):
            raise ChaosError(f"{file} has no app: define it as `app = ottla.App(...)`")
        self.app = app
        self._check = getattr(module, "check", None)
        self.has_check = self._check is not None

    async def run_check(self) -> str:
        """Call the file's function `check`, if it has one. Returns its exception as text, or ""."""
        try:
            if self._check is not None and inspect.isawaitable(result := self._check()):
                await result
        except Exception as error:  # noqa: BLE001 - it becomes the verdict
            return repr(error)
        return ""
