# promtool test rules: each alert fires on the condition it is meant for, and none fires on a healthy cluster.
rule_files: [alerts.yml]
evaluation_interval: 1m

tests:
  - interval: 1m
    name: a cluster that is well
    input_series:
      - {series: 'up{job="ottla",instance="a"}', values: "1x30"}
      - {series: 'ottla_ready{instance="a"}', values: "1x30"}
      - {series: 'ottla_cluster_http_nodes{instance="a"}', values: "1x30"}
      - {series: 'ottla_cluster_controller{instance="a"}', values: "5x30"}
      - {series: 'ottla_cluster_controller{instance="b"}', values: "-1x30"}
      - {series: 'ottla_cluster_offline_partitions{instance="a"}', values: "0x30"}
      - {series: 'ottla_cluster_unwritable_partitions{instance="a"}', values: "0x30"}
      - {series: 'ottla_cluster_unwritable_partitions{instance="b"}', values: "9x30"}
      - {series: 'ottla_cluster_under_replicated_partitions{instance="a"}', values: "0x30"}
      - {series: 'kafka_log_logmanager_offlinelogdirectorycount{instance="a"}', values: "0x30"}
      - {series: 'kafka_controller_controllerstats_uncleanleaderelections_total{instance="a"}', values: "4x30"}
      - {series: 'ottla_stray_logs{instance="a"}', values: "0x30"}
      - {series: 'ottla_damaged_replicas{instance="a"}', values: "0x30"}
      - {series: 'ottla_backup_age_seconds{instance="a"}', values: "800x30"}
      - {series: 'ottla_backup_age_seconds{instance="b"}', values: "9000x30"}
      - {series: 'ottla_backup_interval_seconds{instance="a"}', values: "300x30"}
      - {series: 'ottla_object_store_failed_requests_total{instance="a"}', values: "0x22 3x8"}
      - {series: 'ottla_object_store_job_errors_total{instance="a"}', values: "3x30"}
      - {series: 'ottla_remote_losses{instance="a"}', values: "0x22 1x3 0x3"}
      - {series: 'ottla_disk_free_bytes{instance="a"}', values: "50x30"}
      - {series: 'ottla_disk_size_bytes{instance="a"}', values: "100x30"}
      - {series: 'ottla_clock_offset_seconds{instance="a"}', values: "0x30"}
      - {series: 'kafka_consumergroup_group_max_lag_seconds{group="g"}', values: "3x30"}
      - {series: 'ottla_consumergroup_outage{consumergroup="g"}', values: "0x30"}
      - {series: 'ottla_consumergroup_stuck{consumergroup="g"}', values: "0x22 1x2 0x6"}
      - {series: 'ottla_consumergroup_retries{consumergroup="g"}', values: "5x10 0x20"}
      - {series: 'kafka_consumergroup_group_max_lag_seconds{group="long-job"}', values: "700+60x30"}
      - {series: 'ottla_consumergroup_ready{consumergroup="long-job"}', values: "0x30"}
      - {series: 'ottla_consumergroup_oldest_job_age_seconds{consumergroup="long-job"}', values: "700+60x30"}
      - {series: 'ottla_consumergroup_paused{consumergroup="paused"}', values: "1x30"}
      - {series: 'ottla_consumergroup_endless_pause_seconds{consumergroup="paused"}', values: "80000+60x30"}
      - {series: 'kafka_consumergroup_group_max_lag_seconds{group="paused"}', values: "80000+60x30"}
      - {series: 'ottla_consumergroup_oldest_job_age_seconds{consumergroup="paused"}', values: "80000+60x30"}
      - {series: 'ottla_consumergroup_retries{consumergroup="paused"}', values: "5x30"}
      - {series: 'ottla_consumergroup_dead_letters{consumergroup="g"}', values: "1x10 0x20"}
      - {series: 'ottla_share_given_up_age_seconds{instance="a",consumergroup="g"}', values: "86100+60x4"}
      - {series: 'ottla_scheduled_records_held{instance="a",topic="t"}', values: "0x10 1x2 0x18"}
      - {series: 'ottla_transactions_oldest_age_seconds{instance="a"}', values: "300x30"}
      - {series: 'kafka_server_replicamanager_partitionswithlatetransactionscount{instance="a"}', values: "0x30"}
      - {series: 'ottla_app_records_given_up_total{group="g",handler="h"}', values: "3x30"}
      - {series: 'ottla_event_loop_delay_seconds_bucket{instance="a",le="0.001"}', values: "0+60x30"}
      - {series: 'ottla_event_loop_delay_seconds_bucket{instance="a",le="+Inf"}', values: "0+60x30"}
      - {series: 'process_open_fds{job="ottla",instance="a"}', values: "100x30"}
      - {series: 'process_max_fds{job="ottla",instance="a"}', values: "1000x30"}
      - {series: 'ottla_metrics_dropped_series{instance="a"}', values: "0x30"}
    promql_expr_test:
      - {expr: 'count(ALERTS) or vector(0)', eval_time: 29m, exp_samples: [{labels: "{}", value: 0}]}
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 26m, exp_samples: []}

  - interval: 1m
    name: everything at once
    input_series:
      - {series: 'up{job="ottla",instance="a"}', values: "0x30"}
      - {series: 'ottla_ready{instance="a"}', values: "0x30"}
      - {series: 'ottla_cluster_http_nodes{instance="a"}', values: "2x30"}
      - {series: 'ottla_cluster_controller{instance="a"}', values: "-1x30"}
      - {series: 'ottla_cluster_offline_partitions{instance="a"}', values: "2x30"}
      - {series: 'ottla_cluster_unwritable_partitions{instance="a"}', values: "3x30"}
      - {series: 'ottla_cluster_under_replicated_partitions{instance="a"}', values: "4x30"}
      - {series: 'kafka_log_logmanager_offlinelogdirectorycount{instance="a"}', values: "1x30"}
      - {series: 'kafka_controller_controllerstats_uncleanleaderelections_total{instance="a"}', values: "4x25 5x5"}
      - {series: 'ottla_stray_logs{instance="a"}', values: "2x30"}
      - {series: 'ottla_damaged_replicas{instance="a"}', values: "2x30"}
      - {series: 'ottla_disk_free_bytes{instance="a"}', values: "5x30"}
      - {series: 'ottla_disk_size_bytes{instance="a"}', values: "100x30"}
      - {series: 'ottla_clock_offset_seconds{instance="a"}', values: "-90x30"}
      - {series: 'ottla_broker_degraded{instance="a",broker="2",reason="slow_disk"}', values: "1x30"}
      - {series: 'kafka_consumergroup_group_max_lag_seconds{group="g"}', values: "3600x30"}
      - {series: 'ottla_consumergroup_outage{consumergroup="g"}', values: "1x30"}
      - {series: 'ottla_consumergroup_stuck{consumergroup="g"}', values: "1x30"}
      - {series: 'ottla_consumergroup_endless_pause_seconds{consumergroup="forgotten"}', values: "86000+60x30"}
      - {series: 'ottla_consumergroup_retries{consumergroup="g"}', values: "5x30"}
      - {series: 'ottla_consumergroup_ready{consumergroup="g"}', values: "5x30"}
      - {series: 'ottla_consumergroup_oldest_job_age_seconds{consumergroup="g"}', values: "4000x30"}
      - {series: 'ottla_consumergroup_dead_letters{consumergroup="g"}', values: "1x30"}
      - {series: 'ottla_transactions_oldest_age_seconds{instance="a"}', values: "0+60x30"}
      - {series: 'kafka_server_replicamanager_partitionswithlatetransactionscount{instance="a"}', values: "1x30"}
      - {series: 'ottla_transactions_refused_total{instance="a"}', values: "0+1x30"}
      - {series: 'ottla_scheduled_records_held{instance="a",topic="t"}', values: "1x30"}
      - {series: 'ottla_share_given_up_age_seconds{instance="a",consumergroup="g"}', values: "80000+60x30"}
      - {series: 'ottla_app_records_given_up_total{group="g",handler="h"}', values: "3x20 4x10"}
      - {series: 'ottla_event_loop_delay_seconds_bucket{instance="a",le="0.5"}', values: "0x30"}
      - {series: 'ottla_event_loop_delay_seconds_bucket{instance="a",le="1"}', values: "0+60x30"}
      - {series: 'ottla_event_loop_delay_seconds_bucket{instance="a",le="+Inf"}', values: "0+60x30"}
      - {series: 'ottla_grpc_refused_calls_total{instance="a",queue="records",reason="full"}', values: "0+9x30"}
      - {series: 'process_open_fds{job="ottla",instance="a"}', values: "900x30"}
      - {series: 'process_max_fds{job="ottla",instance="a"}', values: "1000x30"}
      - {series: 'ottla_metrics_dropped_series{instance="a"}', values: "7x30"}
      - {series: 'ottla_backup_age_seconds{instance="a"}', values: "0+60x30"}
      - {series: 'ottla_backup_interval_seconds{instance="a"}', values: "300x30"}
      - {series: 'ottla_object_store_failed_requests_total{instance="a"}', values: "0+2x30"}
      - {series: 'ottla_object_store_job_errors_total{instance="a"}', values: "0+1x30"}
      - {series: 'ottla_remote_losses{instance="a"}', values: "1x30"}
      - {series: 'ottla_tls_expiry_days{instance="a",listener="KAFKA",kind="certificate"}', values: "29x30"}
      - {series: 'ottla_tls_expiry_days{instance="a",listener="KAFKA",kind="ca"}', values: "31x30"}
      - {series: 'ottla_tls_outdated{instance="a",listener="KAFKA"}', values: "1x30"}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 29m
        exp_samples:
          - {labels: '{alertname="OttlaNodeDown"}', value: 1}
          - {labels: '{alertname="OttlaNodeNotServing"}', value: 1}
          - {labels: '{alertname="OttlaNodeNotScraped"}', value: 1}
          - {labels: '{alertname="OttlaNoController"}', value: 1}
          - {labels: '{alertname="OttlaPartitionsOffline"}', value: 1}
          - {labels: '{alertname="OttlaWritesRefused"}', value: 1}
          - {labels: '{alertname="OttlaUnderReplicated"}', value: 1}
          - {labels: '{alertname="OttlaLogLost"}', value: 1}
          - {labels: '{alertname="OttlaUncleanElection"}', value: 1}
          - {labels: '{alertname="OttlaStrayLogs"}', value: 1}
          - {labels: '{alertname="OttlaReplicaIsDamaged"}', value: 1}
          - {labels: '{alertname="OttlaDiskFillsUp"}', value: 1}
          - {labels: '{alertname="OttlaBrokerIsDegraded"}', value: 1}
          - {labels: '{alertname="OttlaClockIsWrong"}', value: 1}
          - {labels: '{alertname="OttlaGroupIsStuck"}', value: 1}
          - {labels: '{alertname="OttlaGroupIsStillPaused"}', value: 1}
          - {labels: '{alertname="OttlaGroupIsBehind"}', value: 1}
          - {labels: '{alertname="OttlaDeliveryLimitReached"}', value: 1}
          - {labels: '{alertname="OttlaHandlersFail"}', value: 1}
          - {labels: '{alertname="OttlaRetriesWait"}', value: 1}
          - {labels: '{alertname="OttlaJobIsOld"}', value: 1}
          - {labels: '{alertname="OttlaDeadLettersWait"}', value: 1}
          - {labels: '{alertname="OttlaScheduledRecordsHeld"}', value: 1}
          - {labels: '{alertname="OttlaTransactionIsOld"}', value: 1}
          - {labels: '{alertname="OttlaTransactionHangs"}', value: 1}
          - {labels: '{alertname="OttlaTransactionalIdsRunOut"}', value: 1}
          - {labels: '{alertname="OttlaDeadLetters"}', value: 1}
          - {labels: '{alertname="OttlaBackupIsOld"}', value: 1}
          - {labels: '{alertname="OttlaObjectStoreFails"}', value: 1}
          - {labels: '{alertname="OttlaRemoteRecordsAreLost"}', value: 1}
          - {labels: '{alertname="OttlaObjectStoreJobFails"}', value: 1}
          - {labels: '{alertname="OttlaNodeIsSlow"}', value: 1}
          - {labels: '{alertname="OttlaNodeIsOverloaded"}', value: 1}
          - {labels: '{alertname="OttlaFilesRunOut"}', value: 1}
          - {labels: '{alertname="OttlaCertificateExpires"}', value: 1}
          - {labels: '{alertname="OttlaCertificateNotReloaded"}', value: 1}
          - {labels: '{alertname="OttlaMetricsIncomplete"}', value: 1}
    alert_rule_test:
      - alertname: OttlaGroupIsBehind
        eval_time: 29m
        exp_alerts:
          - exp_labels: {severity: warning, group: g}
            exp_annotations:
              summary: "Group g is 1h 0m 0s behind: `ottla groups describe g` says why"

  - interval: 1m
    name: a disk that the logs fill, and one that other files fill as much
    input_series:
      - {series: 'ottla_disk_free_bytes{instance="a"}', values: "2000x30"}
      - {series: 'ottla_disk_size_bytes{instance="a"}', values: "10000x30"}
      - {series: 'ottla_disk_logs_bytes{instance="a"}', values: "8000x30"}
      - {series: 'ottla_topic_without_retention_bytes{instance="a",topic="orders"}', values: "1024x30"}
      - {series: 'ottla_topic_without_retention_bytes{instance="a",topic="clicks"}', values: "6144x30"}
      - {series: 'ottla_disk_free_bytes{instance="b"}', values: "2000x30"}
      - {series: 'ottla_disk_size_bytes{instance="b"}', values: "10000x30"}
      - {series: 'ottla_disk_logs_bytes{instance="b"}', values: "100x30"}
      - {series: 'ottla_topic_without_retention_bytes{instance="b",topic="other"}', values: "100x30"}
    alert_rule_test:
      - alertname: OttlaDiskFillsUp
        eval_time: 29m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: "a has 20% of its disk space left"
              description: >-
                The largest topics without a retention: clicks (6kiB) orders (1kiB).
                `ottla topics alter clicks --config retention.ms=604800000` deletes records after seven days.
                For a queue, `ottla topics trim TOPIC --finished` and `retention.finished.ms` delete only finished jobs.
