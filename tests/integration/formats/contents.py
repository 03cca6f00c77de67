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
