"""The consensus core of the Raft paper. It is pure, so that it runs the same way in a broker and in a simulator."""
