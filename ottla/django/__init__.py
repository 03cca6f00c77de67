"""Inbox and outbox in the transactions of Django's ORM. Add "ottla.django" to INSTALLED_APPS, and run `migrate`.

Once this package is imported, each call of a handler treats Django's database connections as a request does.
"""

try:
    import django as _django  # noqa: F401
    import sqlalchemy.ext.asyncio as _sqlalchemy  # noqa: F401
except ImportError as error:
    raise ImportError(f"ottla.django needs more packages: pip install 'ottla[django]' ({error})") from None

from ottla.app.handlers import call_scopes
from ottla.django.connections import async_request, close_idle, request
from ottla.django.inbox import Inbox
from ottla.django.outbox import Outbox

call_scopes.in_thread, call_scopes.in_task, call_scopes.on_stop = request, async_request, close_idle

__all__ = ["Inbox", "Outbox"]
