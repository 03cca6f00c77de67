"""An unsupported platform gets a clear error before anything else fails."""

import subprocess
import sys


def test_windows_is_told_what_to_do() -> None:
    program = "import sys; sys.platform = 'win32'; import ottla; ottla.Embedded"
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=False)
    assert "Ottla's nodes need Linux or macOS. On Windows" in done.stderr
