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
METADATA_LEVELS = {
    "9205a4b": 0,
    "9205a4b-killed": 0,
    "e9a731ee": 2,
    "4721172f": 3,
    "bba470cf": 4,
    "c337c7b1": 4,
    "82528f21": 5,
    "00612b3d": 6,
    "213537ca": 7,
    "7b7be208": 8,
    "b8aa4223": 8,
    "9f4f0f3a": 9,
}
"""The commit that has written each archive, and its level, oldest first. Level 4 had two forms of backups.

0 stands for the time before formats had versions, whose levels were counted separately.
"""
OLD_GROUPS = ("shop.eu", "shop us west.1")
"""Up to level 2, these groups did the same as `shop`. The names of their topics had another form then."""

# Since level 2.
ACCESS = {"authorizer.class.name": "standard", "super.users": "User:ANONYMOUS"}
USER, PASSWORD = "anna", "a password of Anna"
"""She may read the topic `orders`."""

# Since level 3; share groups since level 4.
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

# Since level 6.
MAX_MESSAGE_BYTES = str(100 << 20)
"""The setting of the topic `scans`. It is above the size that nodes accept, and is stored as it was given."""

# Since level 7.
SEAT = b"12A"
"""The key of the only record in the topic `seats`. Its value is the cursor of a `Read` of this key, from before it."""
CLICKS = 300
"""The batches of the topic `clicks`. They are enough for its active segment to have an `.activeindex`."""

# Since level 8.
PARCELS = (b"delivered", b"returned", b"on its way")
"""The group `couriers` has pulled these: it acknowledged the first, nacked the second, and still had the third."""
POISON = JOBS[1]
"""The share group `testers` has released this job until it reached its limit of deliveries."""
NACK_REASON = "NobodyHome"
PROTOBUF_MESSAGE = "shop.Parcel"
"""The setting `console.protobuf.message` of the topic `parcels`."""

# Since level 9.
YEARLY, CRON, TIME_ZONE = "new year", "0 0 1 1 *", "Europe/Berlin"
"""A schedule of the topic `alarms`. Its name is also its value."""
ALARMS = (b"first", b"cancelled", b"third")
"""One delayed request to that topic, of which the second record was cancelled."""
CART, CART_STATE, CART_JOB, CART_TIMER = b"cleo", b"closed", b"charge", b"paid yet?"
"""A key of the topic `carts` was changed together with a job and a timer for `alarms`."""
EMAILS = (b"purged", b"waiting")
"""The group `mailers` was purged between these two, and then limited and paused."""
MAX_IN_PROGRESS = 7
FRAMES, FIRST_FRAME = [b"%05d" % frame * 2000 for frame in range(50)], 40
"""The topic `videos` was trimmed within its first segment, whose file then begins with a hole."""
