"""The part of the web console that runs in a node: its pages, its JSON API, and the history behind them."""
