"""A node: its broker, its member of the metadata quorum, and its listeners.

Start with docs/design/tour.md, which leads through the central files of this package, `kraft` and `storage`.
cluster/README.md lists the packages.
"""
