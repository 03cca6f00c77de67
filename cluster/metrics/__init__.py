"""Metrics: the counters of a node, facts about the cluster, and the names that monitoring tools use for them.

Hot paths increment plain integers in the slotted objects of `counters`. `node_snapshot` and `cluster_facts` combine
them with the node's state on request. `kafka_names`, `exporter_names` and `redpanda_names` name the results.
"""
