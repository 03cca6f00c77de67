spring:
  main:
    banner-mode: "off"
  kafka:
    consumer:
      group-id: billing
      auto-offset-reset: earliest
      max-poll-records: 20
      heartbeat-interval: 1s
      properties:
        session.timeout.ms: 6000
    producer:
      properties:
        # Records wait this long for further ones, unless the service calls flush().
        linger.ms: 2000
    listener:
      type: batch
      # acknowledge() commits the offsets of the batch.
      ack-mode: manual_immediate

logging:
  pattern:
    console: "%level %logger{0}: %message%n"
  level:
    org.apache.kafka: warn
