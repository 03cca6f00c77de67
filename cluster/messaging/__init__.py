"""Messaging for clients without an SDK: publishing, delayed records, and readers and consumers that run on the node.

Start with `publishing/publish_service.py`, `delays/delay_service.py`, `reading/topic_reader.py`,
`conditional/conditional_leader.py` or `consumers/hosted_consumer.py`.
"""
