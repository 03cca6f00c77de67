"""Groups and their committed offsets: pure state machines whose records are stored in `__consumer_offsets`.

Start with `coordinator.py`, the state machine of one partition. `kind.py` says what it needs from a kind of group, and
`table.py` lists the kinds: `classic/`, `consumer/` (KIP-848) and `share/` (KIP-932). `mixed/` migrates groups between
the first two. `coordinators.py` connects the state machines to the broker.
"""
