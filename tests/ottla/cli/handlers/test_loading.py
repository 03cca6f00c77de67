"""How `ottla run` loads an app, and its errors if there is none."""

import subprocess
import sys
from pathlib import Path

import pytest

from ottla.cli.handlers.loading import NoAppError, load
from tests.support.timeouts import LIMIT_S

TWO = """
import ottla
first = also_first = ottla.App("first")
second = ottla.App("second")
number = 3
"""


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The current directory, with modules that define one app, two apps and none."""
    (tmp_path / "one_app.py").write_text("import ottla\napp = ottla.App('only')\n")
    (tmp_path / "two_apps.py").write_text(TWO)
    (tmp_path / "no_app.py").write_text("")
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(str(tmp_path))
    return tmp_path


@pytest.mark.parametrize(
    ("target", "group"),
    [
        ("one_app:app", "only"),
        ("one_app", "only"),
        ("one_app.py", "only"),
        ("./one_app.py:app", "only"),
        ("two_apps:second", "second"),
    ],
)
def test_an_app_is_found(folder: Path, target: str, group: str) -> None:
    assert load(target).group == group


@pytest.mark.parametrize(
    ("target", "said"),
    [
        ("nowhere:app", "there is no module nowhere in "),
        ("no_app", "no_app has no ottla.App"),
        ("two_apps", "several apps; name one of them: two_apps:first, two_apps:second"),
        ("two_apps:third", "two_apps:third does not exist; apps of this module: two_apps:first,"),
        ("two_apps:number", "is not an ottla.App but of type int"),
        ("two_apps:", "is invalid; write orders:app"),
        ("two-apps:app", "is invalid; write orders:app"),
        ("", "is invalid; write orders:app"),
    ],
)
def test_an_invalid_app_gets_a_one_sentence_error(folder: Path, target: str, said: str) -> None:
    with pytest.raises(NoAppError) as caught:
        load(target)
    assert said in str(caught.value)


@pytest.mark.level("nightly")
@pytest.mark.parametrize(
    ("source", "last"),
    [
        ("import missing_library", "ModuleNotFoundError: No module named 'missing_library'"),
        ("def half(:", "SyntaxError: invalid syntax"),
        ("import one_app\n1 / 0", "ZeroDivisionError: division by zero"),
    ],
)
def test_an_error_in_the_module_is_shown_from_its_own_line_on(folder: Path, source: str, last: str) -> None:
    (folder / "broken.py").write_text(source)
    for workers in ("1", "3"):
        done = subprocess.run(
            [sys.executable, "-m", "ottla", "run", "broken:app", "--workers", workers],
            capture_output=True,
            text=True,
            timeout=LIMIT_S,
            check=False,
        )
        assert done.returncode == 2
        assert done.stderr.count("File ") == 1
        assert done.stderr.count(f'File "{folder}/broken.py"') == 1
        assert done.stderr.splitlines()[-1] == last
