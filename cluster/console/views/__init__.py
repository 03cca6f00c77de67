"""Shows the state of the cluster: joins what all nodes report, and answers the routes of the console."""
