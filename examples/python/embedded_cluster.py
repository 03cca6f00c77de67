"""Runs real nodes inside a script or a notebook."""

import ottla

with ottla.Embedded(nodes=3) as cluster:
    topic = cluster.topic()
    cluster.send(topic, ["hello"])
    print(cluster.kafka, cluster.read(topic))
