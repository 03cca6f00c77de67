"""Records what happens in the cluster, and shows it as events, elections and failovers."""
