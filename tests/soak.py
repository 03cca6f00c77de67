"""How many histories a simulation or a model tries: one setting for all of them.

`make test` takes a sample (0.1), `make test-all` all of them (1), and `make soak` ten times as many.
"""

import os
from typing import Final

TIMES: Final = float(os.environ.get("OTTLA_SOAK", "1"))


def histories(count: int) -> int:
    """The number of seeds or examples to try; a sample has the first ones."""
    return max(1, round(count * TIMES))
