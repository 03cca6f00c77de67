"""The recorded cluster's contents. `record` writes them, and the tests check them."""

ORDERS = range(100)
UNFINISHED = 5
"""The handler still had this order when the app was stopped, while later ones were finished."""
RETRIED = [order for order in ORDERS if order % 10 == 3]
"""Orders that waited in the retry log."""
DEAD = [order for order in ORDERS if order % 10 == 7]
DISCARDED, EDITED, NEW_VALUE = 7, 17, 1017
COMMITTED = 60
METADATA = "by billing"
PRICES = {"apple": "3", "pear": "4"}
REQUEST_ID = "1f9a3c1e-8f0c-4a64-9a3e-000000000001"
DELAYED = "delivered late"
QUOTA = 1_000_000.0
SESSION_MS = "50000"

SETTINGS = {"log.retention.ms": "-1", "offsets.retention.minutes": str(2**31 - 1)}
"""Nodes need these settings, because the day of the recording will be long ago."""
METADATA_LEVELS = {"0.1.0": 6, "0.3.0": 6, "0.4.0": 6, "0.5.0": 7}
"""The level of each archive, oldest first. The first two were recorded at the levels 2 and 5. Then 0.4.0 ran on them,
with its clock set back to the end of the recording, and raised them. The restore points of 0.3.0 still have level 5.
"""

# Since 0.3.0.
BACKUP, VALUES = "backup", "values"
"""The folders of the cluster's object store and of the large values, beside the data directories."""
PAYMENTS = ("payments", "tiered-payments")
"""Each transaction wrote to both topics. The first records of the second are only in the object store."""
TRANSACTIONAL_ID = "till"
TRANSACTIONS = (b"committed 1", b"aborted", b"committed 2", b"open")
"""The value that each transaction wrote, which says how it ended. Each also sent its index as an offset of `audit`."""
JOBS = (b"accepted 1", b"released", b"rejected", b"accepted 2")
"""The records of the share group `workers`. Each value says how the record was acknowledged."""
RETAINED = 30
"""The offset of the group `archive`, which was committed with its own retention time."""
LARGE_VALUE = b"scan" * 300_000

# Since 0.4.0.
MAX_MESSAGE_BYTES = str(100 << 20)
"""The setting of the topic `scans`. It is above the size that nodes accept, and is stored as it was given."""

# Since 0.5.0.
SEAT = b"12A"
"""The key of the only record in the topic `seats`. Its value is the cursor of a `Read` of this key, from before it."""
CLICKS = 300
"""The batches of the topic `clicks`. They are enough for its active segment to have an `.activeindex`."""
