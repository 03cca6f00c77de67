"""Gives a node a budget for consumers that the endurance test fills at once, so that any further growth is a leak."""

from ottla.cluster.settings import memory_shares

memory_shares.DEFAULT_CONSUMER_BYTES = 4 << 20
