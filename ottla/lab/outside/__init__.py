"""Access to a running cluster of Ottla or Apache Kafka, with the same interface as an embedded one."""
