"""A node's settings from its startup configuration and from the cluster.

Start with `node_config.py`: `NodeConfig` declares the keys, and `load` reads them from `sources.py`. The modules named
`kafka_*` accept the settings of a Kafka node.
"""
