"""The clocks of a node and the choice of the time that it uses."""
