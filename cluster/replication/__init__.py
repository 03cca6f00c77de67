"""Replicates partitions between brokers, and owns each replica's role, ISR and high watermark.

Start with `partition_state`, which has the leader's rules, and `partition`, which applies them to a log.
`leader_session` and `replica_fetcher` are the two ends of a stream of `frames`. `replica_manager` owns all replicas.

The *ISR* has a partition's in-sync replicas. The records that all of them hold durably are *committed*, and end at the
*high watermark*. After an *unclean* election, the leader may lack committed records.
"""
