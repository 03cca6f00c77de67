"""Deletes the records that all groups of a topic have finished: for a trim, and for `retention.finished.ms`.

`survey` asks the coordinators where the groups are, `positions` says what follows from that, and `retention` applies
it again and again. Whatever is unknown keeps records.
"""
