"""PublishConditional: appends records unless their keys were written since a cursor.

Start with `conditional_leader.py`.
"""
