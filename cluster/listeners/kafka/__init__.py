"""The Kafka listener: reads requests and sends the answers in request order."""
