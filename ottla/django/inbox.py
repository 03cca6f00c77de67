"""The inbox in a transaction of Django."""

from datetime import timedelta
from itertools import count

from django.db import DEFAULT_DB_ALIAS, IntegrityError, transaction
from django.db.models import Max
from django.db.models.functions import Now

from ottla.common.durations import Duration, milliseconds
from ottla.database.inbox import CATCH_UP, MAX_ROWS_PER_PURGE, PURGE_EVERY, Received
from ottla.django.transactions import rows_in_transaction


class Inbox:
    """Tells whether a message is received for the first time, so that its effect happens once.

    ```python
    with transaction.atomic():
        if inbox.first_time(message):
            Payment.objects.create(...)
    ```

    Args:
        group: The consumer group of the handlers.
        keep: How long a message is remembered. A pause of the group forgets nothing before it has caught up. Choose
            a longer time if you reset offsets or redrive messages that may have had their effect this long ago.
        using: The alias of the database in `DATABASES`.
    """

    def __init__(self, group: str, *, keep: Duration = "7d", using: str = DEFAULT_DB_ALIAS) -> None:
        self._group = group
        self._keep = timedelta(milliseconds=milliseconds(keep, "Inbox(keep)"))
        self._using = using
        self._calls = count()

    def first_time(self, message: Received) -> bool:
        """Return whether the message has had no effect yet, and record it in the current transaction.

        If another transaction processes the same message, this waits for its end.

        Args:
            message: The message, or any object with its `id`.

        Raises:
            DatabaseError: It is called outside of `transaction.atomic`.
        """
        rows = rows_in_transaction("InboxMessage", self._using, "inbox.first_time")
        # The insert comes first: SQLite does not wait for its write lock in a transaction that has already read.
        try:
            with transaction.atomic(self._using):
                rows.create(group_id=self._group, message_id=message.id, seen_at=Now())
        except IntegrityError:
            return False
        if next(self._calls) % PURGE_EVERY == 0:
            own = rows.filter(group_id=self._group)
            if newest := own.filter(seen_at__lt=Now() - CATCH_UP).aggregate(newest=Max("seen_at"))["newest"]:
                expired = own.filter(seen_at__lt=newest - self._keep)
                unlocked = expired.order_by("seen_at").select_for_update(skip_locked=True)
                expired.filter(message_id__in=unlocked.values("message_id")[:MAX_ROWS_PER_PURGE]).delete()
        return True
