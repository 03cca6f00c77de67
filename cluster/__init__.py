"""A node: its broker, its member of the metadata quorum, and its listeners. README.md lists the packages.

Start with `node/node.py`, which assembles them, and `services/produce.py`, which shows the path of a record.
"""
