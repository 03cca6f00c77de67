"""gRPC over HTTP/2 on the node's event loop, for clients and between nodes. It knows none of their handlers.

Start with `stream.py`, which reads and writes the messages of a call, and `server.py`, which accepts connections.
`http2.py`, `framing.py`, `headers.py`, `screen.py` and `call_memory.py` do no I/O. docs/design/listeners.md has the
reasons.
"""
