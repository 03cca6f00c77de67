"""The handlers for the requests of the Kafka protocol. Start with `table.py`, which names the handler of each API."""
