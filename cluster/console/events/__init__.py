"""Records what happens in the cluster, and shows it as events, elections and failovers.

Start with `cluster_event`. `event_recorder` fills a node's buffer, `event_exchange` adds the events of the other nodes,
and `failover_timeline` assembles failovers from them.
"""
