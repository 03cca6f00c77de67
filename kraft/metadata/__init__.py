"""The cluster's metadata, and the controller's rules for changing them. Pure.

`controller` turns one of the `requests` into `records` and a reply; `delta` applies records to an `image`. Start with
`controller.py`. Every change of a leader or an ISR goes through `partition_change.py`.

An *incarnation* is one process of a broker, identified by its *broker epoch*. A *fenced* broker counts as dead; one
that is neither fenced nor shutting down is *eligible*: it may lead and be in an ISR. The *ISR* of a partition has its
in-sync replicas, and the *ELR* (eligible leader replicas) those outside the ISR that have every committed record.
"""
