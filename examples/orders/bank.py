"""Simulates a third-party bank, which is unavailable while its folder contains a file named `away`."""

import os
from pathlib import Path

FOLDER = Path(os.environ.get("BANK", "."))


class RefusedError(Exception):
    """The bank will never accept the transfer."""


def transfer(customer: str, number: int, amount: int) -> None:
    """Append a line to `transfers`. Raises RefusedError, and ConnectionError while the bank is unavailable."""
    if (FOLDER / "away").exists():
        raise ConnectionError("the bank does not answer")
    if amount <= 0:
        raise RefusedError(f"the amount must be positive, not {amount}")
    with (FOLDER / "transfers").open("a", encoding="utf-8") as transfers:
        transfers.write(f"{customer} {number} {amount}\n")
