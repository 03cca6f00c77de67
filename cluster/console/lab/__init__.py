"""The console's lab: faults that a node applies to itself, and a load. It exists only with `lab.enable=true`.

Start with `lab_routes.py`, which passes each fault to `own_faults.py` on its node. Network faults use the same `Links`
as tests and chaos runs.
"""
