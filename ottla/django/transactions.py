"""Access to Ottla's tables in the current transaction of Django."""

from typing import Any

from django.apps import apps
from django.db import connections
from django.db.models import QuerySet

from ottla.database.errors import DatabaseError

SETUP = "add 'ottla.django' to INSTALLED_APPS, and run `python manage.py migrate`"


def rows_in_transaction(model: str, using: str, caller: str) -> QuerySet[Any]:
    """Return the rows of one of Ottla's models.

    Raises DatabaseError outside of a transaction, where a row would be committed separately from the effect that it
    belongs to.

    Args:
        caller: The method, for messages.
    """
    if not apps.is_installed("ottla.django"):
        raise DatabaseError(f"{caller} needs its table: {SETUP}")
    if not connections[using].in_atomic_block:
        raise DatabaseError(
            f"{caller} is called outside of a transaction: call it in `with transaction.atomic(using={using!r}):`. "
            "In async code, put that block into a function, and call it with sync_to_async"
        )
    return QuerySet(apps.get_model("ottla", model), using=using)
