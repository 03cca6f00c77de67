"""The cluster's metadata, and the controller's rules for changing them. Pure.

`controller` turns one of the `requests` into `records` and a reply; `delta` applies records to an `image`. Start with
`controller.py`. Every change of a leader or an ISR goes through `partition_change.py`.
"""
