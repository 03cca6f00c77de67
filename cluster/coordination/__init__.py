"""Coordinators: state machines that are stored in the partitions of a topic and run on each partition's leader."""
