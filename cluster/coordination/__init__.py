"""Runs coordinators: state machines that are stored in the partitions of a topic and run on each partition's leader.

Start with `state_machine`, which groups, transactions and delays implement. A `shard` runs one machine, and a `runtime`
opens and closes the shards of one topic.
"""
