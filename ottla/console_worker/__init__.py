"""The console worker: a child process of a node that runs those operations of the web console that use the SDK.

Start with `worker_server`, which answers the requests that the node passes on. `operations` lists what it serves, and
`forwarding` lets the SDK act as the console's user.
"""
