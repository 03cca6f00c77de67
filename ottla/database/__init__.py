"""Database integration: effects that happen once (Inbox), records that are sent with a transaction (Outbox), and a
queryable copy of the dead letters.

Start with `inbox.py` and `outbox.py`. `relay.py` sends the outbox, and `tables.py` has the schema.
"""

try:
    import sqlalchemy.ext.asyncio as _  # noqa: F401
except ImportError as error:
    raise ImportError(f"ottla.database needs SQLAlchemy: pip install 'ottla[database]' ({error})") from None

from ottla.database.database import Database
from ottla.database.dead_letters import DeadLetterTable
from ottla.database.inbox import Inbox
from ottla.database.outbox import Outbox

__all__ = ["Database", "DeadLetterTable", "Inbox", "Outbox"]
