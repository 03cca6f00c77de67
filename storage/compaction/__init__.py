"""Log compaction, which keeps the last record of each key: the choice of segments, the rules, and the rewriting."""
