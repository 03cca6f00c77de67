"""The clusters that a chaos test can run on. `ports.py` has their interface; `simulated.py` is the most complete."""
