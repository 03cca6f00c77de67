"""Transaction coordinators: the state of each transactional id, stored in `__transaction_state` (KIP-98, KIP-890)."""
