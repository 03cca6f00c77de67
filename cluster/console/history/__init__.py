"""Samples a node once a second and keeps its last hour in bounded memory.

Start with `node_observer`, which owns the `sampler` and answers the requests in `messages`.
"""
