"""The members of share groups (KIP-932), and which partitions each one fetches. Pure.

`state.py` has one group and its assignor, and `groups.py` processes requests. The locks on records are in
`cluster/shares`.
"""
