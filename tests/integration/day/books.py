"""Reads orders, payments and receipts from the shop's database."""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from sqlalchemy import create_engine, text
from sqlalchemy.exc import SQLAlchemyError
from sqlalchemy.pool import NullPool

Numbers = Mapping[str, Sequence[int]]
"""The numbers of a customer's orders, in the order of the effects."""


class Counts(NamedTuple):
    """The number of rows."""

    orders: int = 0
    payments: int = 0
    receipts: int = 0


class Books:
    """Reads the tables of examples/shop."""

    def __init__(self, url: str) -> None:
        self._engine = create_engine(url, poolclass=NullPool)
        self._counts = Counts()

    def counts(self) -> Counts:
        """Return the counts, or the last known ones while the database is down."""
        query = "SELECT (SELECT count(*) FROM orders), (SELECT count(*) FROM payments), (SELECT count(*) FROM mails)"
        try:
            with self._engine.connect() as connection:
                self._counts = Counts(*connection.execute(text(query)).one())
        except SQLAlchemyError:
            return self._counts
        return self._counts

    def valid(self) -> Numbers:
        """Return the orders that must be charged."""
        return self._numbers("orders WHERE cents > 0")

    def wrong(self) -> set[tuple[str, int]]:
        """Return the orders that must become dead letters."""
        return {(name, each) for name, numbers in self._numbers("orders WHERE cents = 0").items() for each in numbers}

    def payments(self) -> Numbers:
        """Return the orders that were charged."""
        return self._numbers("payments")

    def receipts(self) -> Numbers:
        """Return the orders whose customers have got a mail."""
        return self._numbers("mails")

    def _numbers(self, table: str) -> Numbers:
        found = defaultdict[str, list[int]](list)
        with self._engine.connect() as connection:
            for customer, number in connection.execute(text(f"SELECT customer, number FROM {table} ORDER BY id")):
                found[customer].append(number)
        return found


def differences(what: str, expected: Numbers, found: Numbers) -> list[str]:
    """Describe effects that are missing, happened twice, or happened in another order."""
    problems = []
    for customer in sorted({*expected, *found}):
        wanted, numbers = expected.get(customer, ()), found.get(customer, ())
        missing = sorted(set(wanted) - set(numbers))
        twice = sorted({each for each in numbers if numbers.count(each) > 1})
        if missing:
            problems.append(f"{customer}: no {what} for {missing}")
        if twice:
            problems.append(f"{customer}: more than one {what} for {twice}")
        if not missing and not twice and list(wanted) != list(numbers):
            problems.append(f"{customer}: {what}s in the order {list(numbers)}")
    return problems
