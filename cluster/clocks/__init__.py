"""The clocks of a node and the choice of the time that it uses.

Start with `cluster_clock.py`; `corrected_time.py` makes its decisions.
"""
