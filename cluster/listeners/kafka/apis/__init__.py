"""The handlers for the requests of the Kafka protocol."""
