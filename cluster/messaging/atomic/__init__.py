"""PublishAtomic and PublishAtomicConditional: one transaction for a request. Start with `atomic_publish.py`."""
