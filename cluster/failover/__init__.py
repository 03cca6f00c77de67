"""Owns a broker's side of failover: its lease, its readiness, and the roles that new metadata gives its replicas.

Start with `metadata_follower`, which applies `local_changes`, and with `broker_lease`. The controller's side is in
`kraft/metadata`.
"""
