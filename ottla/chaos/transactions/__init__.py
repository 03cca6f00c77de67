"""The workload of a scenario with a `[transactions]` table: processors that read and write in transactions."""
