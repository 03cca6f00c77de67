"""What grpcio's server lacks, for the listeners of clients and of peers. It knows none of their handlers.

`burst_server.py` replaces it, and `admission.py` lets its calls wait. `grpc_proxy.py` accepts its secure connections.
"""
