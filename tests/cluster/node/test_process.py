"""What a node prints when it ends."""

import pytest

from ottla.cluster.node.process import report
from ottla.storage.errors import REPLACE_DIRECTORY, UnreadableFileError


@pytest.mark.parametrize("text", ["node.meta is damaged", f"node.meta is damaged. {REPLACE_DIRECTORY}"])
def test_the_error_for_a_damaged_file_has_the_solution_once(text: str, capsys: pytest.CaptureFixture[str]) -> None:
    report(ExceptionGroup("tasks", [UnreadableFileError(text)]), "text")
    assert capsys.readouterr().err == f"ottla: node.meta is damaged. {REPLACE_DIRECTORY}\n"
