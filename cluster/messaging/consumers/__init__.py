"""Server-side consumers for clients without an SDK: the node is their group member and delivers single records.

Start with `hosted_consumer.py`. `consumer_registry.py` runs these consumers, and `pull_service.py` shares one among the
clients of Pull, whose calls come from `pull_client.py`. `pulled_jobs.py` has the states of their jobs.
"""
