"""A node: its broker, its member of the metadata quorum, and its listeners.

Start with docs/concepts/tour.md, which leads through the central files of this package, `kraft` and `storage`.
docs/contributing/packages.md lists the packages.
"""
