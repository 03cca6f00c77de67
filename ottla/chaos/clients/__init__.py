"""The clients of a chaos test, which record their operations in its history.

`workload.py` starts them, `recorded.py` records them, and `ports.py` is what they need from a client library.
"""
