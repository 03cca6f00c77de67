"""Settings for clusters that are compared with a recorded run of Apache Kafka."""

LIKE_KAFKA = {
    "cluster.defaults": "kafka",
    "broker.session.timeout.ms": "9000",
    "controller.quorum.election.timeout.ms": "2000",
}
"""Apache Kafka's defaults, also for detecting a silent broker and a silent controller.

With Ottla's timeouts, a host that stalls for a second ends a broker's lease. A producer without idempotence then writes
its unacknowledged records again, and a test that compares records fails (librdkafka's 0041 did).
"""
