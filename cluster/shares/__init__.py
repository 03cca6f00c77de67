"""Share groups (KIP-932). Three nodes work together for each share-partition:

- The group's coordinator has the members, and knows which partitions the group has (`groups.py`, `group_states.py`).
- The partition's leader has the locks, and alone changes the state (`fetch.py`, `leaders.py`, `leader.py`).
- The share coordinator stores the state (`coordinators.py`).

`messages.py` has the requests between them, and `core/` the state machines. The members are in `cluster/groups/share`.
`troubles.py` tells operators about records that were given up.
"""
