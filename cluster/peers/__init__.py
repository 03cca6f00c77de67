"""Communication between nodes: calls, streams and probes, over gRPC.

Start with `network.py`, the interface that the simulator implements, too. `node_network.py` is its implementation for
production. `rpc.py` builds typed requests on it, and `raft_links.py` carries Raft's messages.
"""
