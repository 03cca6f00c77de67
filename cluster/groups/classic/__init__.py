"""Groups with the classic protocol: all members stop, rejoin, and one of them assigns the partitions. Pure."""
