"""Pauses, limits and purges the queue of a group. Start with `control_client.py`.

The decisions are stored in the metadata (`kraft/metadata/group_controls.py`), and the group's members carry them out.
"""
