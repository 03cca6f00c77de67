"""The Kafka protocol: encoding and decoding of messages. Pure: no clock, no network."""
