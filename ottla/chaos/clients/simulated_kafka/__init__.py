"""Small Kafka clients for the simulator. Libraries need threads or real time, so their runs could not be replayed."""
