"""The project of docs/python/integrations.md passes its tests, and those in `project_tests.py`.

Django's settings are global, so the project runs in a process of its own.
"""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from sqlalchemy import make_url

from tests.ottla.database.conftest import postgres, url
from tests.support.examples import examples
from tests.support.timeouts import LIMIT_S

__all__ = ["postgres", "url"]

FILES = {
    "shop/__init__.py": "",
    "shop/models.py": """
from django.db import models
class Order(models.Model):
    customer = models.TextField()
class Payment(models.Model):
    order = models.ForeignKey(Order, models.CASCADE)
""",
    "shop/urls.py": """
from django.urls import path
from shop.views import place_order
urlpatterns = [path("orders", place_order)]
""",
}


@pytest.fixture
def project(tmp_path: Path, url: str) -> Path:
    """A folder with the project of the page."""
    address = make_url(url)
    database: dict[str, object] = {"NAME": address.database, "CONN_MAX_AGE": None}
    if address.get_backend_name() == "sqlite":
        database |= {"ENGINE": "django.db.backends.sqlite3", "TEST": {"NAME": "test.sqlite3"}}
    else:
        database |= {"ENGINE": "django.db.backends.postgresql", "USER": address.username, "HOST": address.query["host"]}
    settings = {
        "DATABASES": {"default": database},
        "DEFAULT_AUTO_FIELD": "django.db.models.AutoField",
        "INSTALLED_APPS": ["ottla.django", "shop"],
        "ROOT_URLCONF": "shop.urls",
        "SECRET_KEY": "test",
    }
    files = FILES | dict(block.removeprefix("# ").split("\n", 1) for block in examples("django/"))
    files["shop/settings.py"] = "\n".join(f"{name} = {value!r}" for name, value in settings.items())
    (tmp_path / "shop").mkdir()
    for name, text in files.items():
        (tmp_path / name).write_text(text, encoding="utf-8")
    shutil.copy(Path(__file__).with_name("project_tests.py"), tmp_path / "shop/test_ottla.py")
    return tmp_path


def _python(project: Path, *arguments: str) -> str:
    done = subprocess.run(
        [sys.executable, *arguments],
        cwd=project,
        env=os.environ | {"DJANGO_SETTINGS_MODULE": "shop.settings"},
        capture_output=True,
        text=True,
        timeout=4 * LIMIT_S,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout + done.stderr


def test_the_tests_of_the_project_pass(project: Path) -> None:
    assert "Ran 13 tests" in _python(project, "-m", "django", "test")


def test_ottla_run_loads_handlers_that_import_models(project: Path) -> None:
    program = "from ottla.cli.handlers.loading import load; print(load('shop.handlers:app').group)"
    assert _python(project, "-c", program) == "billing\n"


def test_an_outbox_without_its_migration_says_so(project: Path) -> None:
    program = "import asyncio, ottla.django; asyncio.run(ottla.django.Outbox().drain())"
    with pytest.raises(AssertionError, match=r"has no table ottla_outbox: .* migrate"):
        _python(project, "-c", program)
