# Alerts. docs/reference/metrics.md describes what to do about each.
groups:
  - name: ottla
    rules:
      - alert: OttlaNodeDown
        expr: up{job="ottla"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not respond"

      - alert: OttlaNodeNotServing
        expr: ottla_ready == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} responds but does not serve clients: its /readyz names the reason"

      # Only the node itself exports metrics of its disk, clock and open files.
      - alert: OttlaNodeNotScraped
        expr: max(ottla_cluster_http_nodes) > count(up{job="ottla"})
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The cluster has {{ $value }} nodes, and Prometheus does not scrape all of them"

      # Every node exports these metrics. A disconnected node may have old values, hence `max`.
      - alert: OttlaNoController
        expr: max(ottla_cluster_controller) < 0 or absent(ottla_cluster_controller)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The cluster has no active controller: too few voters are up, or they cannot reach each other"

      - alert: OttlaPartitionsOffline
        expr: max(ottla_cluster_offline_partitions) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions have no leader: they can be neither written nor read"

      # A disconnected node counts all partitions, so it is asked only if no node serves clients.
      - alert: OttlaWritesRefused
        expr: (max(ottla_cluster_unwritable_partitions and ottla_ready == 1) or max(ottla_cluster_unwritable_partitions)) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Writes with acks=all fail in {{ $value }} partitions: `ottla cluster check` says why"

      - alert: OttlaUnderReplicated
        expr: max(ottla_cluster_under_replicated_partitions) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions lack an in-sync replica: another failure may make them unavailable"

      - alert: OttlaLogLost
        expr: kafka_log_logmanager_offlinelogdirectorycount > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has lost a log because of a disk error"

      - alert: OttlaUncleanElection
        expr: max(increase(kafka_controller_controllerstats_uncleanleaderelections_total[10m])) > 0
        labels: {severity: critical}
        annotations:
          summary: "An unclean election may have lost acknowledged records"

      - alert: OttlaStrayLogs
        expr: ottla_stray_logs > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} stray logs with records that the topics lack: `ottla stray-logs list` shows them"

      - alert: OttlaReplicaIsDamaged
        expr: ottla_damaged_replicas > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} damaged replicas that it has not repaired: `ottla cluster check` says why"

      # The logs have three quarters of the space that they can get, or the disk is nine tenths full.
      - alert: OttlaDiskFillsUp
        expr: >
          ottla_disk_free_bytes / ottla_disk_size_bytes
          and (ottla_disk_free_bytes < ottla_disk_logs_bytes / 3 or ottla_disk_free_bytes < ottla_disk_size_bytes / 10)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanizePercentage }} of its disk space left"
          description: >-
            {{ with printf "sort_desc(ottla_topic_without_retention_bytes{instance=%q})" $labels.instance | query }}The
            largest topics without a retention:{{ range . }} {{ .Labels.topic }} ({{ humanize1024 .Value }}B){{ end }}.
            `ottla topics alter {{ . | first | label "topic" }} --config retention.ms=604800000` deletes records after seven
            days. For a queue, `ottla topics trim TOPIC --finished` and `retention.finished.ms` delete only finished
            jobs.{{ else }}Enlarge the volume, or shorten the retention of large topics.{{ end }}

      - alert: OttlaBrokerIsDegraded
        expr: max by (broker, reason) (ottla_broker_degraded) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.broker }} is degraded ({{ $labels.reason }}): other nodes take over where they can"

      - alert: OttlaClockIsWrong
        expr: ottla_clock_offset_seconds != 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.instance }} differs from the others' by {{ $value | humanizeDuration }}"

      - alert: OttlaGroupIsStuck
        expr: min_over_time(ottla_consumergroup_stuck[2m]) > 0
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.consumergroup }} has members, but finishes none of its waiting records: `ottla groups describe {{ $labels.consumergroup }}` says where"

      # The alerts about waiting jobs leave paused groups out, so this is the one that finds a forgotten pause.
      - alert: OttlaGroupIsStillPaused
        expr: max_over_time(ottla_consumergroup_endless_pause_seconds[2m]) > 86400
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.consumergroup }} has been paused for {{ $value | humanizeDuration }}: `ottla groups resume {{ $labels.consumergroup }}` ends that"

      - alert: OttlaGroupIsBehind
        # The metric is missing for one scrape interval when another node takes over its export.
        # A long job holds nothing up while no other one is ready.
        expr: >-
          max_over_time(kafka_consumergroup_group_max_lag_seconds[2m]) > 600
          unless on (group) label_replace(max_over_time(ottla_consumergroup_ready[2m]) == 0, "group", "$1", "consumergroup", "(.*)")
          unless on (group) label_replace(max_over_time(ottla_consumergroup_paused[2m]), "group", "$1", "consumergroup", "(.*)")
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.group }} is {{ $value | humanizeDuration }} behind: `ottla groups describe {{ $labels.group }}` says why"

      # The series exists for a day. The range bridges a failover.
      - alert: OttlaDeliveryLimitReached
        expr: min by (consumergroup) (min_over_time(ottla_share_given_up_age_seconds[2m])) < 86400
        labels: {severity: warning}
        annotations:
          summary: "Share group {{ $labels.consumergroup }} has given up records in the last day: `ottla groups describe {{ $labels.consumergroup }}` lists the latest"

      - alert: OttlaScheduledRecordsHeld
        expr: sum by (topic) (ottla_scheduled_records_held) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Scheduled records are refused by {{ $labels.topic }}: `ottla scheduled list {{ $labels.topic }}` says why"

      - alert: OttlaTransactionIsOld
        expr: ottla_transactions_oldest_age_seconds > 600
        labels: {severity: warning}
        annotations:
          summary: "A transaction has been open for {{ $value | humanizeDuration }}, and read_committed consumers wait for it: `ottla transactions list` names it"

      - alert: OttlaTransactionHangs
        expr: kafka_server_replicamanager_partitionswithlatetransactionscount > 0
        labels: {severity: critical}
        annotations:
          summary: "Partitions on {{ $labels.instance }} have a transaction that does not time out: `ottla transactions find-hanging` names them"

      - alert: OttlaTransactionalIdsRunOut
        expr: increase(ottla_transactions_refused_total[10m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "A transaction coordinator on {{ $labels.instance }} is full and refuses new ids: `ottla transactions list` shows who has taken them"

      - alert: OttlaHandlersFail
        expr: max_over_time(ottla_consumergroup_outage[2m]) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The handlers of group {{ $labels.consumergroup }} fail for many keys, and pause: `ottla retries list {{ $labels.consumergroup }}` says why"

      - alert: OttlaRetriesWait
        expr: min_over_time(ottla_consumergroup_retries[30m]) > 0 unless on (consumergroup) max_over_time(ottla_consumergroup_paused[2m])
        for: 20m
        labels: {severity: warning}
        annotations:
          summary: "Records of group {{ $labels.consumergroup }} have waited for retries for at least 20 minutes: `ottla retries list {{ $labels.consumergroup }}` says why"

      - alert: OttlaJobIsOld
        expr: >-
          max_over_time(ottla_consumergroup_oldest_job_age_seconds[2m]) > 3600
          unless on (consumergroup) max_over_time(ottla_consumergroup_paused[2m])
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A job of group {{ $labels.consumergroup }} is unfinished after {{ $value | humanizeDuration }}: `ottla groups describe {{ $labels.consumergroup }}` says why"

      - alert: OttlaDeadLettersWait
        expr: max_over_time(ottla_consumergroup_dead_letters[2m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Dead letters of group {{ $labels.consumergroup }} wait for a decision: `ottla dead-letters list {{ $labels.consumergroup }}` says why"

      # This metric is one of apps: `ottla run --http`.
      - alert: OttlaDeadLetters
        expr: sum by (group, handler) (increase(ottla_app_records_given_up_total[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.handler }} has given up records: `ottla dead-letters list {{ $labels.group }}` says why"

      # A disconnected node does not learn of new restore points, hence `min`.
      - alert: OttlaBackupIsOld
        expr: min(ottla_backup_age_seconds) > clamp_min(3 * max(ottla_backup_interval_seconds), 60)
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The cluster has written no complete restore point for {{ $value | humanizeDuration }}: `ottla backup status` says why"

      - alert: OttlaObjectStoreFails
        expr: increase(ottla_object_store_failed_requests_total[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Requests of {{ $labels.instance }} to the object store keep failing: its log says why"

      - alert: OttlaRemoteRecordsAreLost
        expr: max(ottla_remote_losses) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Records are missing or damaged in the object store: `ottla backup status` names them"

      - alert: OttlaObjectStoreJobFails
        expr: increase(ottla_object_store_job_errors_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "An object storage job of {{ $labels.instance }} has failed unexpectedly: its log says why"

      - alert: OttlaNodeIsSlow
        expr: histogram_quantile(0.9, sum by (instance, node, le) (rate(ottla_event_loop_delay_seconds_bucket[5m]))) > 0.25
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The event loop of {{ $labels.instance }} is delayed by {{ $value | humanizeDuration }}: the node needs more CPU time"

      - alert: OttlaNodeIsOverloaded
        expr: sum by (instance, node) (rate(ottla_grpc_refused_calls_total[2m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses {{ $value | humanize }} gRPC calls a second: it gets more than it can serve"

      - alert: OttlaFilesRunOut
        expr: process_open_fds{job="ottla"} / process_max_fds{job="ottla"} > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its limit of open files"

      - alert: OttlaCertificateExpires
        expr: min by (instance, kind) (ottla_tls_expiry_days) < 30
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A {{ $labels.kind }} of {{ $labels.instance }} expires in {{ $value | humanize }} days: renew it"

      - alert: OttlaCertificateNotReloaded
        expr: max by (instance) (ottla_tls_outdated) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The certificate files of {{ $labels.instance }} are invalid, and it would not start with them: its log says why"

      - alert: OttlaMetricsIncomplete
        expr: ottla_metrics_dropped_series > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} series are missing from the metrics: there are too many topics, partitions or groups"
