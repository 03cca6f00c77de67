"""The part of the web console that runs in a node: its pages, its JSON API, and the history behind them.

Start with `routes`, which declares the API's operations. `site` serves them over HTTP. `history` samples each node,
`views` joins the samples of all nodes, and `events` records failovers. Operations that need the SDK run in a child
process (`worker_process`).
"""
