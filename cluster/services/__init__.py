"""Serves clients' requests independently of their protocol. The listeners only translate, and call these services.

Start with `produce` and `fetch`; `served_partitions` decides whether this broker may serve a partition at all.
`metadata_view` reads the cluster's metadata, and `admin` changes it.
"""
