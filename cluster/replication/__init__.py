"""Replication of partitions between brokers: leaders, followers, the ISR and the high watermark."""
