"""Answers "why is this key's record stuck?" with the calls that also serve other views.

`tracer.py` leads through the steps: `key_search.py` finds the records, `group_facts.py` asks about each group, and
`states.py` decides. `results.py` has what the caller gets. Every step has a limit of bytes and of time, and what it
could not learn is part of the result, not an error.
"""
