"""Connects to clusters through their Kafka listeners."""
