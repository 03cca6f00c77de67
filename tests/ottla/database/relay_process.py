"""Runs an outbox in a separate, killable process. Arguments: URL and bootstrap address."""

import asyncio
import sys

from ottla.database import Database, Outbox

if __name__ == "__main__":
    _, url, bootstrap = sys.argv
    asyncio.run(Outbox(Database(url), bootstrap).run())
