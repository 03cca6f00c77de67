"""Plans faults, injects them and confirms their effect. `kinds.py` lists them, and `nemesis.py` injects them."""
