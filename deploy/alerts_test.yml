# Tests of alerts.yml for `promtool test rules`: each alert has a case in which it fires, and one in which it does not.
# compat-tests/tests/operations/alerts.rs runs this file and checks that no case is missing. It needs the line `exp_alerts` directly after `alertname`.
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  # ChronosNodeDown fires if a node has not responded for a minute.
  - interval: 1m
    input_series:
      - series: 'up{job="chronosdb",instance="n1:9644"}'
        values: "1 0 0 0"
    alert_rule_test:
      - eval_time: 3m
        alertname: ChronosNodeDown
        exp_alerts:
          - exp_labels: { severity: "page", job: "chronosdb", instance: "n1:9644" }
            exp_annotations:
              summary: "Prometheus gets no response from n1:9644"
              description: "Check whether the process runs, and read its last log lines: a node with damaged data refuses to start. docs/troubleshooting.md#chronosnodedown"
  # ChronosNodeDown is silent if one scrape fails, or if a target of another job is down.
  - interval: 1m
    input_series:
      - series: 'up{job="chronosdb",instance="n1:9644"}'
        values: "1 0 1 1"
      - series: 'up{job="node",instance="n1:9644"}'
        values: "0x3"
    alert_rule_test:
      - eval_time: 3m
        alertname: ChronosNodeDown
        exp_alerts: []
  # ChronosNodeRestarts fires after three starts in an hour.
  - interval: 1m
    input_series:
      - series: 'chronos_uptime_seconds{instance="n1:9644"}'
        values: "100 160 5 65 125 5 65 5 65 125"
    alert_rule_test:
      - eval_time: 9m
        alertname: ChronosNodeRestarts
        exp_alerts:
          - exp_labels: { severity: "warn", instance: "n1:9644" }
            exp_annotations:
              summary: "n1:9644 started 3 times in an hour"
              description: "Read the last log lines before each start, and search the kernel log for `Out of memory`. docs/troubleshooting.md#chronosnoderestarts"
  # ChronosNodeRestarts is silent after two starts in an hour.
  - interval: 1m
    input_series:
      - series: 'chronos_uptime_seconds{instance="n1:9644"}'
        values: "100 160 5 65 125 5 65 125 185 245"
    alert_rule_test:
      - eval_time: 9m
        alertname: ChronosNodeRestarts
        exp_alerts: []
  # ChronosPartitionOffline fires if two partitions are offline for more than a minute.
  - interval: 1m
    input_series:
      - series: 'chronos_partitions{instance="n1:9644",state="offline"}'
        values: "0 2 2 2"
      - series: 'chronos_partitions{instance="n1:9644",state="online"}'
        values: "9 7 7 7"
    alert_rule_test:
      - eval_time: 3m
        alertname: ChronosPartitionOffline
        exp_alerts:
          - exp_labels: { severity: "page", instance: "n1:9644", state: "offline" }
            exp_annotations:
              summary: "2 partitions of n1:9644 cannot be read or written"
              description: "`chronosctl cluster health` names the partitions and the causes. After a failed write or sync, repair the disk and restart the node. For damaged data, `chronosdb wal verify` shows the place. docs/troubleshooting.md#chronospartitionoffline"
  # ChronosPartitionOffline is silent if all partitions are online.
  - interval: 1m
    input_series:
      - series: 'chronos_partitions{instance="n1:9644",state="offline"}'
        values: "0x3"
      - series: 'chronos_partitions{instance="n1:9644",state="online"}'
        values: "9x3"
    alert_rule_test:
      - eval_time: 3m
        alertname: ChronosPartitionOffline
        exp_alerts: []
  # ChronosRequestErrors fires if 5 of 100 produce requests fail.
  - interval: 1m
    input_series:
      - series: 'chronos_kafka_requests_total{instance="n1:9644",api="Produce",error="none"}'
        values: "0+95x20"
      - series: 'chronos_kafka_requests_total{instance="n1:9644",api="Produce",error="KafkaStorageError"}'
        values: "0+5x20"
      - series: 'chronos_kafka_requests_total{instance="n1:9644",api="Fetch",error="none"}'
        values: "0+100x20"
    alert_rule_test:
      - eval_time: 20m
        alertname: ChronosRequestErrors
        exp_alerts:
          - exp_labels: { severity: "warn", instance: "n1:9644", api: "Produce" }
            exp_annotations:
              summary: "5% of Produce requests fail"
              description: "The label `error` of chronos_kafka_requests_total names the error. KafkaStorageError means a problem with the disk; most others are mistakes of a client. docs/troubleshooting.md#chronosrequesterrors"
  # ChronosRequestErrors is silent if 1 of 200 requests fails; MemberIdRequired does not count as a failure.
  - interval: 1m
    input_series:
      - series: 'chronos_kafka_requests_total{instance="n1:9644",api="Produce",error="none"}'
        values: "0+199x20"
      - series: 'chronos_kafka_requests_total{instance="n1:9644",api="Produce",error="KafkaStorageError"}'
        values: "0+1x20"
      - series: 'chronos_kafka_requests_total{instance="n1:9644",api="JoinGroup",error="none"}'
        values: "0+50x20"
      - series: 'chronos_kafka_requests_total{instance="n1:9644",api="JoinGroup",error="MemberIdRequired"}'
        values: "0+50x20"
    alert_rule_test:
      - eval_time: 20m
        alertname: ChronosRequestErrors
        exp_alerts: []
  # ChronosProduceSlow fires if half of the produce requests take longer than 128 ms.
  - interval: 1m
    input_series:
      - series: 'chronos_kafka_request_duration_seconds_bucket{instance="n1:9644",api="Produce",le="0.064"}'
        values: "0+0x10"
      - series: 'chronos_kafka_request_duration_seconds_bucket{instance="n1:9644",api="Produce",le="0.128"}'
        values: "0+60x10"
      - series: 'chronos_kafka_request_duration_seconds_bucket{instance="n1:9644",api="Produce",le="0.256"}'
        values: "0+120x10"
      - series: 'chronos_kafka_request_duration_seconds_bucket{instance="n1:9644",api="Produce",le="+Inf"}'
        values: "0+120x10"
    alert_rule_test:
      - eval_time: 10m
        alertname: ChronosProduceSlow
        exp_alerts:
          - exp_labels: { severity: "warn", instance: "n1:9644" }
            exp_annotations:
              summary: "Produce requests take 243.2ms at p95"
              description: "Acks wait for syncs: check chronos_log_fsync_duration_seconds and the load of the processors. A record whose message id is in an open transaction waits for the end of that transaction. docs/troubleshooting.md#chronosproduceslow"
  # ChronosProduceSlow is silent if all produce requests take less than 64 ms, however long fetches take.
  - interval: 1m
    input_series:
      - series: 'chronos_kafka_request_duration_seconds_bucket{instance="n1:9644",api="Produce",le="0.064"}'
        values: "0+120x10"
      - series: 'chronos_kafka_request_duration_seconds_bucket{instance="n1:9644",api="Produce",le="0.128"}'
        values: "0+120x10"
      - series: 'chronos_kafka_request_duration_seconds_bucket{instance="n1:9644",api="Produce",le="0.256"}'
        values: "0+120x10"
      - series: 'chronos_kafka_request_duration_seconds_bucket{instance="n1:9644",api="Produce",le="+Inf"}'
        values: "0+120x10"
      - series: 'chronos_kafka_request_duration_seconds_bucket{instance="n1:9644",api="Fetch",le="0.064"}'
        values: "0+0x10"
      - series: 'chronos_kafka_request_duration_seconds_bucket{instance="n1:9644",api="Fetch",le="0.128"}'
        values: "0+0x10"
      - series: 'chronos_kafka_request_duration_seconds_bucket{instance="n1:9644",api="Fetch",le="0.256"}'
        values: "0+0x10"
      - series: 'chronos_kafka_request_duration_seconds_bucket{instance="n1:9644",api="Fetch",le="+Inf"}'
        values: "0+120x10"
    alert_rule_test:
      - eval_time: 10m
        alertname: ChronosProduceSlow
        exp_alerts: []
  # ChronosFetchSlow fires if a tenth of the fetches take longer than 8 s.
  - interval: 1m
    input_series:
      - series: 'chronos_kafka_request_duration_seconds_bucket{instance="n1:9644",api="Fetch",le="8.192"}'
        values: "0+54x10"
      - series: 'chronos_kafka_request_duration_seconds_bucket{instance="n1:9644",api="Fetch",le="+Inf"}'
        values: "0+60x10"
    alert_rule_test:
      - eval_time: 10m
        alertname: ChronosFetchSlow
        exp_alerts:
          - exp_labels: { severity: "warn", instance: "n1:9644" }
            exp_annotations:
              summary: "10% of fetches take longer than 8 s"
              description: "If your clients set fetch.max.wait.ms above 8 s, raise the threshold. Otherwise check whether the disk is busy with reads of old segments, and whether consumers read their responses. docs/troubleshooting.md#chronosfetchslow"
  # ChronosFetchSlow is silent if all fetches take half a second.
  - interval: 1m
    input_series:
      - series: 'chronos_kafka_request_duration_seconds_bucket{instance="n1:9644",api="Fetch",le="0.256"}'
        values: "0+0x10"
      - series: 'chronos_kafka_request_duration_seconds_bucket{instance="n1:9644",api="Fetch",le="0.512"}'
        values: "0+60x10"
      - series: 'chronos_kafka_request_duration_seconds_bucket{instance="n1:9644",api="Fetch",le="8.192"}'
        values: "0+60x10"
      - series: 'chronos_kafka_request_duration_seconds_bucket{instance="n1:9644",api="Fetch",le="+Inf"}'
        values: "0+60x10"
    alert_rule_test:
      - eval_time: 10m
        alertname: ChronosFetchSlow
        exp_alerts: []
  # ChronosSyncSlow fires if two of a hundred syncs take up to two seconds.
  - interval: 1m
    input_series:
      - series: 'chronos_log_fsync_duration_seconds_bucket{instance="n1:9644",le="0.064"}'
        values: "0+98x10"
      - series: 'chronos_log_fsync_duration_seconds_bucket{instance="n1:9644",le="1.024"}'
        values: "0+98x10"
      - series: 'chronos_log_fsync_duration_seconds_bucket{instance="n1:9644",le="2.048"}'
        values: "0+100x10"
      - series: 'chronos_log_fsync_duration_seconds_bucket{instance="n1:9644",le="+Inf"}'
        values: "0+100x10"
    alert_rule_test:
      - eval_time: 10m
        alertname: ChronosSyncSlow
        exp_alerts:
          - exp_labels: { severity: "warn", instance: "n1:9644" }
            exp_annotations:
              summary: "syncs take 1.536s at p99: acks and deliveries wait for them"
              description: "Check whether other programs write to the disk, whether the provider limits it, and whether it is failing. docs/troubleshooting.md#chronossyncslow"
  # ChronosSyncSlow is silent if all syncs take less than 64 ms.
  - interval: 1m
    input_series:
      - series: 'chronos_log_fsync_duration_seconds_bucket{instance="n1:9644",le="0.064"}'
        values: "0+100x10"
      - series: 'chronos_log_fsync_duration_seconds_bucket{instance="n1:9644",le="1.024"}'
        values: "0+100x10"
      - series: 'chronos_log_fsync_duration_seconds_bucket{instance="n1:9644",le="2.048"}'
        values: "0+100x10"
      - series: 'chronos_log_fsync_duration_seconds_bucket{instance="n1:9644",le="+Inf"}'
        values: "0+100x10"
    alert_rule_test:
      - eval_time: 10m
        alertname: ChronosSyncSlow
        exp_alerts: []
  # ChronosLogDamaged fires if one place is damaged.
  - interval: 1m
    input_series:
      - series: 'chronos_log_damaged_places{instance="n1:9644"}'
        values: "0 1"
    alert_rule_test:
      - eval_time: 1m
        alertname: ChronosLogDamaged
        exp_alerts:
          - exp_labels: { severity: "page", instance: "n1:9644" }
            exp_annotations:
              summary: "a scrub found 1 damaged places in segments: their offsets cannot be read"
              description: "The log names the files. Check the disk. Another replica repairs the damage; if there is none, first copy the data folder. docs/troubleshooting.md#chronoslogdamaged"
  # ChronosLogDamaged is silent if no place is damaged.
  - interval: 1m
    input_series:
      - series: 'chronos_log_damaged_places{instance="n1:9644"}'
        values: "0 0"
    alert_rule_test:
      - eval_time: 1m
        alertname: ChronosLogDamaged
        exp_alerts: []
  # ChronosReplicaRepaired fires after a repair that began and ended between two scrapes, and is silent before.
  - interval: 1m
    input_series:
      - series: 'chronos_cluster_replica_repairs_total{instance="n1:9644"}'
        values: "0 0 1"
    alert_rule_test:
      - eval_time: 1m
        alertname: ChronosReplicaRepaired
        exp_alerts: []
      - eval_time: 2m
        alertname: ChronosReplicaRepaired
        exp_alerts:
          - exp_labels: { severity: "warn", instance: "n1:9644" }
            exp_annotations:
              summary: "damaged replicas were copied again from other nodes"
              description: "Nothing is lost, but the disk may be failing. docs/troubleshooting.md#chronosreplicarepaired"
  # ChronosCompactionFails fires if compaction of a log has failed for more than half an hour.
  - interval: 1m
    input_series:
      - series: 'chronos_log_compaction_failing_logs{instance="n1:9644"}'
        values: "0 1x40"
    alert_rule_test:
      - eval_time: 40m
        alertname: ChronosCompactionFails
        exp_alerts:
          - exp_labels: { severity: "warn", instance: "n1:9644" }
            exp_annotations:
              summary: "1 logs cannot be compacted and grow"
              description: "No data is lost, and compaction is tried again. The log names the cause: mostly a full disk or a damaged segment. docs/troubleshooting.md#chronoscompactionfails"
  # ChronosCompactionFails is silent if compaction of a log fails for only 20 minutes.
  - interval: 1m
    input_series:
      - series: 'chronos_log_compaction_failing_logs{instance="n1:9644"}'
        values: "0 1x20 0x20"
    alert_rule_test:
      - eval_time: 40m
        alertname: ChronosCompactionFails
        exp_alerts: []
  # ChronosDiskNearlyFull fires if 512 MiB are left.
  - interval: 1m
    input_series:
      - series: 'chronos_storage_disk_free_bytes{instance="n1:9644"}'
        values: "2147483648 536870912x3"
      - series: 'chronos_storage_disk_total_bytes{instance="n1:9644"}'
        values: "107374182400x4"
    alert_rule_test:
      - eval_time: 3m
        alertname: ChronosDiskNearlyFull
        exp_alerts:
          - exp_labels: { severity: "page", instance: "n1:9644" }
            exp_annotations:
              summary: "the disk of n1:9644 has 512MiB left"
              description: "On a full disk, produce requests are refused and due records are delivered late; reads still work. Free space outside of the data folder, or shorten retention.ms. Never delete files in the data folder. docs/troubleshooting.md#chronosdisknearlyfull"
  # ChronosDiskNearlyFull is silent if 1.1 GiB are left, or if less than 1 GiB is left for only half a minute.
  - interval: 30s
    input_series:
      - series: 'chronos_storage_disk_free_bytes{instance="n1:9644"}'
        values: "1181116006x6"
      - series: 'chronos_storage_disk_free_bytes{instance="n2:9644"}'
        values: "5368709120x3 536870912x1 5368709120x1"
    alert_rule_test:
      - eval_time: 2m30s
        alertname: ChronosDiskNearlyFull
        exp_alerts: []
  # ChronosDiskLow fires if 9 GiB of 1 TiB are left.
  - interval: 1m
    input_series:
      - series: 'chronos_storage_disk_free_bytes{instance="n1:9644"}'
        values: "21474836480 9663676416x8"
      - series: 'chronos_storage_disk_total_bytes{instance="n1:9644"}'
        values: "1099511627776x9"
    alert_rule_test:
      - eval_time: 8m
        alertname: ChronosDiskLow
        exp_alerts:
          - exp_labels: { severity: "warn", instance: "n1:9644" }
            exp_annotations:
              summary: "the disk of n1:9644 has 9GiB left, less than 5 %"
              description: "`chronosctl rpc TopicService/ListTopics` shows the bytes of each topic, `chronosctl schedule stats` those of held records. Shorten the retention, or use a larger disk. docs/troubleshooting.md#chronosdisklow"
  # ChronosDiskLow is silent if 9 GiB of 160 GiB or 11 GiB of 1 TiB are left, or if 9 GiB of 1 TiB are left for only three minutes.
  - interval: 1m
    input_series:
      - series: 'chronos_storage_disk_free_bytes{instance="n1:9644"}'
        values: "9663676416x12"
      - series: 'chronos_storage_disk_total_bytes{instance="n1:9644"}'
        values: "171798691840x12"
      - series: 'chronos_storage_disk_free_bytes{instance="n2:9644"}'
        values: "11811160064x12"
      - series: 'chronos_storage_disk_total_bytes{instance="n2:9644"}'
        values: "1099511627776x12"
      - series: 'chronos_storage_disk_free_bytes{instance="n3:9644"}'
        values: "21474836480x8 9663676416x3"
      - series: 'chronos_storage_disk_total_bytes{instance="n3:9644"}'
        values: "1099511627776x12"
    alert_rule_test:
      - eval_time: 12m
        alertname: ChronosDiskLow
        exp_alerts: []
  # ChronosDiskFillsUp fires if 40 GB are free and shrink by 200 MB per minute.
  - interval: 1m
    input_series:
      - series: 'chronos_storage_disk_free_bytes{instance="n1:9644"}'
        values: "40000000000-200000000x60"
    alert_rule_test:
      - eval_time: 60m
        alertname: ChronosDiskFillsUp
        exp_alerts:
          - exp_labels: { severity: "page", instance: "n1:9644" }
            exp_annotations:
              summary: "the disk of n1:9644 will be full in less than 4 hours at the current rate"
              description: "For half an hour, more has been written than deleted: by a producer, a replay job, compaction or another program. Retention may still free space: check retention.ms of the topics that grow. docs/troubleshooting.md#chronosdiskfillsup"
  # ChronosDiskFillsUp is silent if the disk will be full in five hours, or if a burst of writes lasts 25 minutes.
  - interval: 1m
    input_series:
      - series: 'chronos_storage_disk_free_bytes{instance="n1:9644"}'
        values: "36000000000-100000000x60"
      - series: 'chronos_storage_disk_free_bytes{instance="n2:9644"}'
        values: "40000000000x34 40000000000-1000000000x25"
    alert_rule_test:
      - eval_time: 60m
        alertname: ChronosDiskFillsUp
        exp_alerts: []
  # ChronosRaftNoLeader fires if a node has had no leader for more than a minute.
  - interval: 1m
    input_series:
      - series: 'chronos_raft_has_leader{instance="n1:9644"}'
        values: "1 0 0 0"
    alert_rule_test:
      - eval_time: 3m
        alertname: ChronosRaftNoLeader
        exp_alerts:
          - exp_labels: { severity: "page", instance: "n1:9644" }
            exp_annotations:
              summary: "n1:9644 has no Raft leader and cannot change metadata"
              description: "In a cluster, this node does not reach most of the voters: start the nodes that `chronosctl cluster health` names. A single node still serves its open partitions: search its log for `openraft`, then restart it. docs/troubleshooting.md#chronosraftnoleader"
  # ChronosRaftNoLeader is silent if a node has a leader within a minute after its start.
  - interval: 1m
    input_series:
      - series: 'chronos_raft_has_leader{instance="n1:9644"}'
        values: "0 1 1 1"
      - series: 'chronos_raft_has_leader{instance="n2:9644"}'
        values: "1 1 1 0"
    alert_rule_test:
      - eval_time: 3m
        alertname: ChronosRaftNoLeader
        exp_alerts: []
  # ChronosPartitionLeaderless is silent at first, and fires if the partitions stay so for a minute.
  - interval: 1m
    input_series:
      - series: 'chronos_cluster_leaderless_partitions{instance="n1:9644"}'
        values: "0 4x3"
    alert_rule_test:
      - eval_time: 1m
        alertname: ChronosPartitionLeaderless
        exp_alerts: []
      - eval_time: 3m
        alertname: ChronosPartitionLeaderless
        exp_alerts:
          - exp_labels: { severity: "page" }
            exp_annotations:
              summary: "4 partitions have no leader: they cannot be read or written"
              description: "`chronosctl cluster health` names the partitions, and the nodes that have their records. Start one of these nodes. docs/troubleshooting.md#chronospartitionleaderless"
  # ChronosUnderMinIsr is silent at first, and fires if the partitions stay so for a minute.
  - interval: 1m
    input_series:
      - series: 'chronos_cluster_under_min_isr_partitions{instance="n1:9644"}'
        values: "0 4x3"
    alert_rule_test:
      - eval_time: 1m
        alertname: ChronosUnderMinIsr
        exp_alerts: []
      - eval_time: 3m
        alertname: ChronosUnderMinIsr
        exp_alerts:
          - exp_labels: { severity: "page", instance: "n1:9644" }
            exp_annotations:
              summary: "4 partitions of n1:9644 have fewer replicas in sync than min.insync.replicas"
              description: "Producers with acks=all are refused, and held records wait. `chronosctl cluster health` names the nodes that are lost or behind. docs/troubleshooting.md#chronosunderminisr"
  # ChronosUnderReplicated is silent at first, and fires if the partitions stay so for 15 minutes.
  - interval: 1m
    input_series:
      - series: 'chronos_cluster_under_replicated_partitions{instance="n1:9644"}'
        values: "0 4x17"
    alert_rule_test:
      - eval_time: 15m
        alertname: ChronosUnderReplicated
        exp_alerts: []
      - eval_time: 17m
        alertname: ChronosUnderReplicated
        exp_alerts:
          - exp_labels: { severity: "warn", instance: "n1:9644" }
            exp_annotations:
              summary: "4 partitions of n1:9644 have a replica that is not in sync"
              description: "Clients notice nothing, but the loss of another node can stop these partitions. `chronosctl cluster health` names the nodes that are lost or behind. docs/troubleshooting.md#chronosunderreplicated"
  # ChronosRaftApplyLags fires if 500 entries are not applied, or if the same two entries are not applied for more than five minutes.
  - interval: 1m
    input_series:
      - series: 'chronos_raft_log_end{instance="n1:9644"}'
        values: "1000+500x12"
      - series: 'chronos_raft_apply_lag_entries{instance="n1:9644"}'
        values: "500x12"
      - series: 'chronos_raft_log_end{instance="n2:9644"}'
        values: "1000x12"
      - series: 'chronos_raft_apply_lag_entries{instance="n2:9644"}'
        values: "0 2x11"
    alert_rule_test:
      - eval_time: 12m
        alertname: ChronosRaftApplyLags
        exp_alerts:
          - exp_labels: { severity: "page", instance: "n1:9644" }
            exp_annotations:
              summary: "n1:9644 has not applied 500 entries of the metadata log"
              description: "Changes of topics and settings time out and do not take effect. If `applied` in `chronosctl cluster raft` grows, the disk is slow. Otherwise a write has failed (`a metadata change failed` in the log): free disk space and restart the node. docs/troubleshooting.md#chronosraftapplylags"
          - exp_labels: { severity: "page", instance: "n2:9644" }
            exp_annotations:
              summary: "n2:9644 has not applied 2 entries of the metadata log"
              description: "Changes of topics and settings time out and do not take effect. If `applied` in `chronosctl cluster raft` grows, the disk is slow. Otherwise a write has failed (`a metadata change failed` in the log): free disk space and restart the node. docs/troubleshooting.md#chronosraftapplylags"
  # ChronosRaftApplyLags is silent if one new entry waits at each scrape, if 500 entries wait for only three minutes, or if a node is idle.
  - interval: 1m
    input_series:
      - series: 'chronos_raft_log_end{instance="n1:9644"}'
        values: "1000+10x12"
      - series: 'chronos_raft_apply_lag_entries{instance="n1:9644"}'
        values: "1x12"
      - series: 'chronos_raft_log_end{instance="n2:9644"}'
        values: "1000+500x12"
      - series: 'chronos_raft_apply_lag_entries{instance="n2:9644"}'
        values: "0x9 500x3"
      - series: 'chronos_raft_log_end{instance="n3:9644"}'
        values: "1000x12"
      - series: 'chronos_raft_apply_lag_entries{instance="n3:9644"}'
        values: "0x12"
    alert_rule_test:
      - eval_time: 12m
        alertname: ChronosRaftApplyLags
        exp_alerts: []
  # ChronosHeldRecordsLate fires if a tenth of the held records are delivered up to four seconds late.
  - interval: 1m
    input_series:
      - series: 'chronos_schedule_delivery_lateness_seconds_bucket{instance="n1:9644",le="0.128"}'
        values: "0+90x10"
      - series: 'chronos_schedule_delivery_lateness_seconds_bucket{instance="n1:9644",le="2.048"}'
        values: "0+90x10"
      - series: 'chronos_schedule_delivery_lateness_seconds_bucket{instance="n1:9644",le="4.096"}'
        values: "0+100x10"
      - series: 'chronos_schedule_delivery_lateness_seconds_bucket{instance="n1:9644",le="+Inf"}'
        values: "0+100x10"
    alert_rule_test:
      - eval_time: 10m
        alertname: ChronosHeldRecordsLate
        exp_alerts:
          - exp_labels: { severity: "page", instance: "n1:9644" }
            exp_annotations:
              summary: "held records are delivered 3.891s late at p99"
              description: "`chronosctl schedule stats` shows whether many records are due at once. Otherwise syncs are slow, or the node was stopped when the records were due. docs/troubleshooting.md#chronosheldrecordslate"
  # ChronosHeldRecordsLate is silent if all held records are delivered within 128 ms.
  - interval: 1m
    input_series:
      - series: 'chronos_schedule_delivery_lateness_seconds_bucket{instance="n1:9644",le="0.128"}'
        values: "0+100x10"
      - series: 'chronos_schedule_delivery_lateness_seconds_bucket{instance="n1:9644",le="2.048"}'
        values: "0+100x10"
      - series: 'chronos_schedule_delivery_lateness_seconds_bucket{instance="n1:9644",le="4.096"}'
        values: "0+100x10"
      - series: 'chronos_schedule_delivery_lateness_seconds_bucket{instance="n1:9644",le="+Inf"}'
        values: "0+100x10"
    alert_rule_test:
      - eval_time: 10m
        alertname: ChronosHeldRecordsLate
        exp_alerts: []
  # ChronosHeldRecordsOverdue fires if a held record has been due for more than 30 s for a whole minute.
  - interval: 1m
    input_series:
      - series: 'chronos_schedule_oldest_overdue_seconds{instance="n1:9644"}'
        values: "0 35 90 150"
    alert_rule_test:
      - eval_time: 3m
        alertname: ChronosHeldRecordsOverdue
        exp_alerts:
          - exp_labels: { severity: "page", instance: "n1:9644" }
            exp_annotations:
              summary: "a held record has been due for 2m 30s and is not delivered"
              description: "The disk is full, or a write or sync of the partition's log has failed. `chronosctl cluster health` names the partition. After space is freed, delivery continues by itself. After a failed write or sync, restart the node if the partition has no other replica. docs/troubleshooting.md#chronosheldrecordsoverdue"
  # ChronosHeldRecordsOverdue is silent if a burst is delivered within seconds.
  - interval: 1m
    input_series:
      - series: 'chronos_schedule_oldest_overdue_seconds{instance="n1:9644"}'
        values: "0 4 35 0"
    alert_rule_test:
      - eval_time: 3m
        alertname: ChronosHeldRecordsOverdue
        exp_alerts: []
  # ChronosHeldRecordsCannotFire fires if one held record is damaged.
  - interval: 1m
    input_series:
      - series: 'chronos_schedule_failed_total{instance="n1:9644",topic="t"}'
        values: "0x5 1x5"
    alert_rule_test:
      - eval_time: 8m
        alertname: ChronosHeldRecordsCannotFire
        exp_alerts:
          - exp_labels: { severity: "page", instance: "n1:9644", topic: "t" }
            exp_annotations:
              summary: "held records of t cannot be delivered: they are damaged on the disk"
              description: "The log names the partition and the schedule ids. Check the disk. Then produce the records again, and cancel the damaged ones, which stay held until they are cancelled. docs/troubleshooting.md#chronosheldrecordscannotfire"
  # ChronosHeldRecordsCannotFire is silent if the only failure was half an hour ago.
  - interval: 1m
    input_series:
      - series: 'chronos_schedule_failed_total{instance="n1:9644",topic="t"}'
        values: "0 1x30"
    alert_rule_test:
      - eval_time: 30m
        alertname: ChronosHeldRecordsCannotFire
        exp_alerts: []
  # ChronosPendingPinsDisk fires if held records keep 20 GiB for more than an hour.
  - interval: 1m
    input_series:
      - series: 'chronos_schedule_pinned_bytes{instance="n1:9644"}'
        values: "21474836480x70"
    alert_rule_test:
      - eval_time: 70m
        alertname: ChronosPendingPinsDisk
        exp_alerts:
          - exp_labels: { severity: "warn", instance: "n1:9644" }
            exp_annotations:
              summary: "held records keep 20GiB of old segments on the disk"
              description: "Retention cannot delete segments with many held records. `chronosctl schedule stats` shows the topics with the longest delays. Cancel records that nobody needs, or use a larger disk. docs/troubleshooting.md#chronospendingpinsdisk"
  # ChronosPendingPinsDisk is silent if held records keep 1 GiB.
  - interval: 1m
    input_series:
      - series: 'chronos_schedule_pinned_bytes{instance="n1:9644"}'
        values: "1073741824x70"
    alert_rule_test:
      - eval_time: 70m
        alertname: ChronosPendingPinsDisk
        exp_alerts: []
  # ChronosPendingGrows fires if a topic gets 100,000 more held records per minute.
  - interval: 1m
    input_series:
      - series: 'chronos_schedule_pending_messages{instance="n1:9644",topic="t"}'
        values: "0+100000x150"
    alert_rule_test:
      - eval_time: 150m
        alertname: ChronosPendingGrows
        exp_alerts:
          - exp_labels: { severity: "warn", instance: "n1:9644", topic: "t" }
            exp_annotations:
              summary: "t will have 159M held records in a day at the current rate"
              description: "`chronosctl schedule list` shows the held records. chronos.schedule.max.pending.records limits their number: when it is reached, batches with held records are refused. docs/troubleshooting.md#chronospendinggrows"
  # ChronosPendingGrows is silent if a topic has many held records, and their number is constant.
  - interval: 1m
    input_series:
      - series: 'chronos_schedule_pending_messages{instance="n1:9644",topic="t"}'
        values: "50000000x150"
    alert_rule_test:
      - eval_time: 150m
        alertname: ChronosPendingGrows
        exp_alerts: []
  # ChronosBatchesRefused fires if six batches per minute are refused for 20 minutes.
  - interval: 1m
    input_series:
      - series: 'chronos_topic_batches_refused_total{instance="n1:9644",topic="t"}'
        values: "0+6x25"
    alert_rule_test:
      - eval_time: 25m
        alertname: ChronosBatchesRefused
        exp_alerts:
          - exp_labels: { severity: "warn", instance: "n1:9644", topic: "t" }
            exp_annotations:
              summary: "100m batches per second of t are refused because of their records"
              description: "The producer gets the cause: a malformed time or message id, a record without a key in a compacted topic, or too many held records. docs/troubleshooting.md#chronosbatchesrefused"
  # ChronosBatchesRefused is silent if two batches are refused once.
  - interval: 1m
    input_series:
      - series: 'chronos_topic_batches_refused_total{instance="n1:9644",topic="t"}'
        values: "0x10 2x15"
    alert_rule_test:
      - eval_time: 25m
        alertname: ChronosBatchesRefused
        exp_alerts: []
  # ChronosMessageIdsStayInMemory fires if 1.5 million message ids are in memory.
  - interval: 1m
    input_series:
      - series: 'chronos_dedup_ids_in_memory{instance="n1:9644"}'
        values: "100000 1500000x3"
    alert_rule_test:
      - eval_time: 3m
        alertname: ChronosMessageIdsStayInMemory
        exp_alerts:
          - exp_labels: { severity: "page", instance: "n1:9644" }
            exp_annotations:
              summary: "the index of message ids accepts no writes: 1.5M ids are in memory"
              description: "At two million, records with a message id are refused. Mostly the disk is full: free some space, and the ids are written to the index by themselves. docs/troubleshooting.md#chronosmessageidsstayinmemory"
  # ChronosMessageIdsStayInMemory is silent if 131,072 message ids are in memory, the number that one write to the index takes.
  - interval: 1m
    input_series:
      - series: 'chronos_dedup_ids_in_memory{instance="n1:9644"}'
        values: "131072x3"
    alert_rule_test:
      - eval_time: 3m
        alertname: ChronosMessageIdsStayInMemory
        exp_alerts: []
  # ChronosMessageIdFilterMissing fires if the filter has not been ready for more than an hour.
  - interval: 1m
    input_series:
      - series: 'chronos_dedup_filter_ready{instance="n1:9644"}'
        values: "0x70"
    alert_rule_test:
      - eval_time: 70m
        alertname: ChronosMessageIdFilterMissing
        exp_alerts:
          - exp_labels: { severity: "warn", instance: "n1:9644" }
            exp_annotations:
              summary: "the filter of message ids has not been ready for an hour: each new id needs a read of the index"
              description: "If a start cannot load the saved filter, it builds a new one from the whole index. The log shows whether that fails; otherwise reads of the disk are slow. docs/troubleshooting.md#chronosmessageidfiltermissing"
  # ChronosMessageIdFilterMissing is silent if the filter is ready after half an hour.
  - interval: 1m
    input_series:
      - series: 'chronos_dedup_filter_ready{instance="n1:9644"}'
        values: "0x30 1x40"
    alert_rule_test:
      - eval_time: 70m
        alertname: ChronosMessageIdFilterMissing
        exp_alerts: []
  # ChronosReplayJobFailed fires once if two nodes report two failed jobs.
  - interval: 1m
    input_series:
      - series: 'chronos_replay_jobs{instance="n2:9644",state="failed"}'
        values: "0 2"
      - series: 'chronos_replay_jobs{instance="n1:9644",state="failed"}'
        values: "0 2"
    alert_rule_test:
      - eval_time: 1m
        alertname: ChronosReplayJobFailed
        exp_alerts:
          - exp_labels: { severity: "warn", state: "failed" }
            exp_annotations:
              summary: "2 replay jobs have failed"
              description: "`chronosctl replay list` shows the cause. A failed job does not continue, but the records that it appended stay. Fix the cause, delete the job, and create a new one that starts where it ended. docs/troubleshooting.md#chronosreplayjobfailed"
  # ChronosReplayJobFailed is silent if jobs are running, complete or cancelled, and none has failed.
  - interval: 1m
    input_series:
      - series: 'chronos_replay_jobs{instance="n1:9644",state="failed"}'
        values: "0 0"
      - series: 'chronos_replay_jobs{instance="n1:9644",state="running"}'
        values: "1 1"
      - series: 'chronos_replay_jobs{instance="n1:9644",state="completed"}'
        values: "3 3"
      - series: 'chronos_replay_jobs{instance="n1:9644",state="cancelled"}'
        values: "1 1"
    alert_rule_test:
      - eval_time: 1m
        alertname: ChronosReplayJobFailed
        exp_alerts: []
  # ChronosReplayJobStalls fires for a job that has not advanced for eleven minutes, and not for another that has.
  - interval: 1m
    input_series:
      - series: 'chronos_replay_job_progress_ratio{instance="n1:9644",replay_job="stuck"}'
        values: "0 0.5x11"
      - series: 'chronos_replay_job_progress_ratio{instance="n1:9644",replay_job="well"}'
        values: "0+0.01x12"
    alert_rule_test:
      - eval_time: 12m
        alertname: ChronosReplayJobStalls
        exp_alerts:
          - exp_labels: { severity: "warn", replay_job: "stuck" }
            exp_annotations:
              summary: "the replay job stuck has not advanced for 10 minutes"
              description: "The job waits for disk space or for an offline partition, and then continues by itself. A job with a `--speed` also waits where its records are far apart in time: `chronosctl replay watch` shows its position. docs/troubleshooting.md#chronosreplayjobstalls"
  # ChronosReplayJobStalls is silent if a job waits for eight minutes.
  - interval: 1m
    input_series:
      - series: 'chronos_replay_job_progress_ratio{instance="n1:9644",replay_job="waits"}'
        values: "0+0.1x4 0.4x8"
    alert_rule_test:
      - eval_time: 12m
        alertname: ChronosReplayJobStalls
        exp_alerts: []
  # ChronosReplayJobStalls is silent if a job ends after one scrape.
  - interval: 1m
    input_series:
      - series: 'chronos_replay_job_progress_ratio{instance="n1:9644",replay_job="short"}'
        values: "0.5 stale"
    alert_rule_test:
      - eval_time: 5m
        alertname: ChronosReplayJobStalls
        exp_alerts: []
  # ChronosAdminErrors fires if 10 of 100 calls fail.
  - interval: 1m
    input_series:
      - series: 'chronos_admin_rpc_duration_seconds_bucket{instance="n1:9644",method="TopicService/GetTopic",code="Ok",le="+Inf"}'
        values: "0+90x20"
      - series: 'chronos_admin_rpc_duration_seconds_bucket{instance="n1:9644",method="TopicService/GetTopic",code="Unavailable",le="+Inf"}'
        values: "0+7x20"
      - series: 'chronos_admin_rpc_duration_seconds_bucket{instance="n1:9644",method="TopicService/GetTopic",code="Internal",le="+Inf"}'
        values: "0+3x20"
      - series: 'chronos_admin_rpc_duration_seconds_bucket{instance="n1:9644",method="TopicService/ListTopics",code="Ok",le="+Inf"}'
        values: "0+100x20"
    alert_rule_test:
      - eval_time: 20m
        alertname: ChronosAdminErrors
        exp_alerts:
          - exp_labels: { severity: "warn", instance: "n1:9644", method: "TopicService/GetTopic" }
            exp_annotations:
              summary: "10% of TopicService/GetTopic calls fail because of the node"
              description: "The caller gets the cause, and the log has details. Unavailable: a partition is offline, or a coordinator is loading. Internal: mostly a problem with the disk. docs/troubleshooting.md#chronosadminerrors"
  # ChronosAdminErrors is silent if 4 of 100 calls fail, if calls fail because of the caller, or if calls fail for six minutes after a start.
  - interval: 1m
    input_series:
      - series: 'chronos_admin_rpc_duration_seconds_bucket{instance="n1:9644",method="TopicService/GetTopic",code="Ok",le="+Inf"}'
        values: "0+96x20"
      - series: 'chronos_admin_rpc_duration_seconds_bucket{instance="n1:9644",method="TopicService/GetTopic",code="Internal",le="+Inf"}'
        values: "0+4x20"
      - series: 'chronos_admin_rpc_duration_seconds_bucket{instance="n1:9644",method="TopicService/ListTopics",code="Ok",le="+Inf"}'
        values: "0+50x20"
      - series: 'chronos_admin_rpc_duration_seconds_bucket{instance="n1:9644",method="TopicService/ListTopics",code="NotFound",le="+Inf"}'
        values: "0+50x20"
      - series: 'chronos_admin_rpc_duration_seconds_bucket{instance="n2:9644",method="TopicService/GetTopic",code="Ok",le="+Inf"}'
        values: "0+90x20"
      - series: 'chronos_admin_rpc_duration_seconds_bucket{instance="n2:9644",method="TopicService/GetTopic",code="Unavailable",le="+Inf"}'
        values: "0x14 0+10x6"
    alert_rule_test:
      - eval_time: 20m
        alertname: ChronosAdminErrors
        exp_alerts: []
  # ChronosAdminSlow fires if half of the calls take longer than half a second.
  - interval: 1m
    input_series:
      - series: 'chronos_admin_rpc_duration_seconds_bucket{instance="n1:9644",method="TopicService/ListTopics",code="Ok",le="0.5"}'
        values: "0+60x25"
      - series: 'chronos_admin_rpc_duration_seconds_bucket{instance="n1:9644",method="TopicService/ListTopics",code="Ok",le="2.5"}'
        values: "0+120x25"
      - series: 'chronos_admin_rpc_duration_seconds_bucket{instance="n1:9644",method="TopicService/ListTopics",code="Ok",le="+Inf"}'
        values: "0+120x25"
    alert_rule_test:
      - eval_time: 25m
        alertname: ChronosAdminSlow
        exp_alerts:
          - exp_labels: { severity: "warn", instance: "n1:9644", method: "TopicService/ListTopics" }
            exp_annotations:
              summary: "TopicService/ListTopics takes 2.3s at p95"
              description: "Lists read the disk, and changes wait for a sync: check chronos_log_fsync_duration_seconds. Otherwise ask for fewer partitions, for smaller pages, or less often. docs/troubleshooting.md#chronosadminslow"
  # ChronosAdminSlow is silent if the p95 is 0.9 s, if calls are slow for only ten minutes, or if only methods that always take long are slow.
  - interval: 1m
    input_series:
      - series: 'chronos_admin_rpc_duration_seconds_bucket{instance="n1:9644",method="TopicService/ListTopics",code="Ok",le="0.5"}'
        values: "0+1125x25"
      - series: 'chronos_admin_rpc_duration_seconds_bucket{instance="n1:9644",method="TopicService/ListTopics",code="Ok",le="2.5"}'
        values: "0+1200x25"
      - series: 'chronos_admin_rpc_duration_seconds_bucket{instance="n1:9644",method="TopicService/ListTopics",code="Ok",le="+Inf"}'
        values: "0+1200x25"
      - series: 'chronos_admin_rpc_duration_seconds_bucket{instance="n2:9644",method="TopicService/ListTopics",code="Ok",le="0.5"}'
        values: "0+120x15 1800x10"
      - series: 'chronos_admin_rpc_duration_seconds_bucket{instance="n2:9644",method="TopicService/ListTopics",code="Ok",le="2.5"}'
        values: "0+120x25"
      - series: 'chronos_admin_rpc_duration_seconds_bucket{instance="n2:9644",method="TopicService/ListTopics",code="Ok",le="+Inf"}'
        values: "0+120x25"
      - series: 'chronos_admin_rpc_duration_seconds_bucket{instance="n1:9644",method="MaintenanceService/CreateSupportBundle",code="Ok",le="0.5"}'
        values: "0x25"
      - series: 'chronos_admin_rpc_duration_seconds_bucket{instance="n1:9644",method="MaintenanceService/CreateSupportBundle",code="Ok",le="2.5"}'
        values: "0+1x25"
      - series: 'chronos_admin_rpc_duration_seconds_bucket{instance="n1:9644",method="MaintenanceService/CreateSupportBundle",code="Ok",le="+Inf"}'
        values: "0+1x25"
      - series: 'chronos_admin_rpc_duration_seconds_bucket{instance="n1:9644",method="ScheduleService/BatchCancelScheduledMessages",code="Ok",le="0.5"}'
        values: "0x25"
      - series: 'chronos_admin_rpc_duration_seconds_bucket{instance="n1:9644",method="ScheduleService/BatchCancelScheduledMessages",code="Ok",le="2.5"}'
        values: "0+1x25"
      - series: 'chronos_admin_rpc_duration_seconds_bucket{instance="n1:9644",method="ScheduleService/BatchCancelScheduledMessages",code="Ok",le="+Inf"}'
        values: "0+1x25"
    alert_rule_test:
      - eval_time: 25m
        alertname: ChronosAdminSlow
        exp_alerts: []
  # ChronosGroupFallsBehind fires if the lag of a group over two topics is above 100,000 and grows.
  - interval: 1m
    input_series:
      - series: 'chronos_group_lag_records{instance="n1:9644",group="g",topic="a"}'
        values: "100000+1000x40"
      - series: 'chronos_group_lag_records{instance="n1:9644",group="g",topic="b"}'
        values: "60000x40"
    alert_rule_test:
      - eval_time: 40m
        alertname: ChronosGroupFallsBehind
        exp_alerts:
          - exp_labels: { severity: "warn", instance: "n1:9644", group: "g" }
            exp_annotations:
              summary: "group g is 200k records behind, and its lag grows"
              description: "`chronosctl group describe` shows the lag and the member of each partition. More members help, up to the number of partitions. docs/troubleshooting.md#chronosgroupfallsbehind"
  # ChronosGroupFallsBehind is silent if the lag of a group is above 100,000 and shrinks.
  - interval: 1m
    input_series:
      - series: 'chronos_group_lag_records{instance="n1:9644",group="g",topic="a"}'
        values: "240000-1000x40"
    alert_rule_test:
      - eval_time: 40m
        alertname: ChronosGroupFallsBehind
        exp_alerts: []
  # ChronosGroupRebalances fires if two groups have three rebalances per minute.
  - interval: 1m
    input_series:
      - series: 'chronos_group_rebalances_total{instance="n1:9644"}'
        values: "0+3x40"
      - series: 'chronos_groups{instance="n1:9644",state="Stable"}'
        values: "1x40"
      - series: 'chronos_groups{instance="n1:9644",state="PreparingRebalance"}'
        values: "1x40"
    alert_rule_test:
      - eval_time: 40m
        alertname: ChronosGroupRebalances
        exp_alerts:
          - exp_labels: { severity: "warn", instance: "n1:9644" }
            exp_annotations:
              summary: "45 rebalances in 15 minutes"
              description: "Members join and leave often, or take longer than max.poll.interval.ms between polls. `chronosctl group list` shows states and members. docs/troubleshooting.md#chronosgrouprebalances"
  # ChronosGroupRebalances fires if the only group is empty at each scrape.
  - interval: 1m
    input_series:
      - series: 'chronos_group_rebalances_total{instance="n1:9644"}'
        values: "0+3x40"
      - series: 'chronos_groups{instance="n1:9644",state="Empty"}'
        values: "1x40"
    alert_rule_test:
      - eval_time: 40m
        alertname: ChronosGroupRebalances
        exp_alerts:
          - exp_labels: { severity: "warn", instance: "n1:9644" }
            exp_annotations:
              summary: "45 rebalances in 15 minutes"
              description: "Members join and leave often, or take longer than max.poll.interval.ms between polls. `chronosctl group list` shows states and members. docs/troubleshooting.md#chronosgrouprebalances"
  # ChronosGroupRebalances is silent if ten groups have three rebalances per minute.
  - interval: 1m
    input_series:
      - series: 'chronos_group_rebalances_total{instance="n1:9644"}'
        values: "0+3x40"
      - series: 'chronos_groups{instance="n1:9644",state="Stable"}'
        values: "10x40"
      - series: 'chronos_groups{instance="n1:9644",state="Empty"}'
        values: "5x40"
    alert_rule_test:
      - eval_time: 40m
        alertname: ChronosGroupRebalances
        exp_alerts: []
  # ChronosGroupLagUnknown fires if the lag of 10,000 offsets is not computed.
  - interval: 1m
    input_series:
      - series: 'chronos_group_lag_left_out_offsets{instance="n1:9644"}'
        values: "10000x20"
    alert_rule_test:
      - eval_time: 20m
        alertname: ChronosGroupLagUnknown
        exp_alerts:
          - exp_labels: { severity: "warn", instance: "n1:9644" }
            exp_annotations:
              summary: "the lag of 10k committed offsets is not computed, as there are more than 100,000 or a leader does not answer"
              description: "Alerts on lag do not cover these groups. Delete groups that nobody uses, or shorten offsets.retention.minutes. docs/troubleshooting.md#chronosgrouplagunknown"
  # ChronosGroupLagUnknown is silent if all lags are computed.
  - interval: 1m
    input_series:
      - series: 'chronos_group_lag_left_out_offsets{instance="n1:9644"}'
        values: "0x20"
    alert_rule_test:
      - eval_time: 20m
        alertname: ChronosGroupLagUnknown
        exp_alerts: []
  # ChronosPullWaits fires after two minutes.
  - interval: 1m
    input_series:
      - series: 'chronos_pull_problems{instance="n1:9644",pull_job="later"}'
        values: "0x4 1x9"
    alert_rule_test:
      - eval_time: 6m
        alertname: ChronosPullWaits
        exp_alerts: []
      - eval_time: 8m
        alertname: ChronosPullWaits
        exp_alerts:
          - exp_labels: { severity: "page", instance: "n1:9644", pull_job: "later" }
            exp_annotations:
              summary: "the pull job later waits: new records and cancels in its inbox have no effect yet"
              description: "`chronosctl pull status` shows why. docs/troubleshooting.md#chronospullwaits"
  # ChronosJobDeadLetters fires once for a cluster, also if the controller changes, and ends with a redrive.
  - interval: 1m
    input_series:
      - series: 'chronos_job_dead_letters{instance="n1:9644",direction="forward",job_id="orders.back"}'
        values: "0x2 3 0x9"
      - series: 'chronos_job_dead_letters{instance="n2:9644",direction="forward",job_id="orders.back"}'
        values: "0x3 3x2 0x6"
    alert_rule_test:
      - eval_time: 3m
        alertname: ChronosJobDeadLetters
        exp_alerts: []
      - eval_time: 4m
        alertname: ChronosJobDeadLetters
        exp_alerts:
          - exp_labels: { severity: "page", direction: "forward", job_id: "orders.back" }
            exp_annotations:
              summary: "the forward job orders.back has 3 open dead letters: these records have not arrived"
              description: "Fix the cause, and run `chronosctl forward redrive orders.back`. docs/troubleshooting.md#chronosjobdeadletters"
      - eval_time: 8m
        alertname: ChronosJobDeadLetters
        exp_alerts: []
  # ChronosPullLags fires after two minutes.
  - interval: 1m
    input_series:
      - series: 'chronos_pull_lag_seconds{instance="n1:9644",pull_job="later"}'
        values: "60x4 61x9"
    alert_rule_test:
      - eval_time: 6m
        alertname: ChronosPullLags
        exp_alerts: []
      - eval_time: 8m
        alertname: ChronosPullLags
        exp_alerts:
          - exp_labels: { severity: "warn", instance: "n1:9644", pull_job: "later" }
            exp_annotations:
              summary: "the pull job later is more than a minute behind: its records and cancels arrive late"
              description: "`chronosctl pull status` shows why. docs/troubleshooting.md#chronospulllags"
  # ChronosForwardWaits fires if a job has had a problem for five minutes.
  - interval: 1m
    input_series:
      - series: 'chronos_forward_problems{instance="n1:9644",forward_job="default"}'
        values: "1x20"
    alert_rule_test:
      - eval_time: 4m
        alertname: ChronosForwardWaits
        exp_alerts: []
      - eval_time: 6m
        alertname: ChronosForwardWaits
        exp_alerts:
          - exp_labels: { severity: "page", instance: "n1:9644", forward_job: "default" }
            exp_annotations:
              summary: "the forward job default waits: records do not reach the other cluster"
              description: "`chronosctl forward status` shows why. Nothing is lost while the records are kept. docs/troubleshooting.md#chronosforwardwaits"
  # ChronosForwardLosesRecords fires if the oldest record has reached four fifths of the limit.
  - interval: 1m
    input_series:
      - series: 'chronos_forward_lag_seconds{instance="n1:9644",forward_job="default"}'
        values: "7900+60x20"
      - series: 'chronos_forward_retention_seconds{instance="n1:9644"}'
        values: "10000x20"
    alert_rule_test:
      - eval_time: 1m
        alertname: ChronosForwardLosesRecords
        exp_alerts: []
      - eval_time: 5m
        alertname: ChronosForwardLosesRecords
        exp_alerts:
          - exp_labels: { severity: "page", instance: "n1:9644", forward_job: "default" }
            exp_annotations:
              summary: "records of the forward job default have waited for 2h 16m 40s and will soon be removed"
              description: "Raise forward.retention.ms and reload the settings, then find out with `chronosctl forward status` why they wait. docs/troubleshooting.md#chronosforwardlosesrecords"
  # ChronosForwardLosesRecords is silent if there is no limit.
  - interval: 1m
    input_series:
      - series: 'chronos_forward_lag_seconds{instance="n1:9644",forward_job="default"}'
        values: "7900+60x20"
      - series: 'chronos_forward_retention_seconds{instance="n1:9644"}'
        values: "0x20"
    alert_rule_test:
      - eval_time: 5m
        alertname: ChronosForwardLosesRecords
        exp_alerts: []
  # ChronosDeadLettersWait fires if dead letters have waited for five minutes.
  - interval: 1m
    input_series:
      - series: 'chronos_share_dead_letter_problems{instance="n1:9644"}'
        values: "1x20"
    alert_rule_test:
      - eval_time: 4m
        alertname: ChronosDeadLettersWait
        exp_alerts: []
      - eval_time: 6m
        alertname: ChronosDeadLettersWait
        exp_alerts:
          - exp_labels: { severity: "warn", instance: "n1:9644" }
            exp_annotations:
              summary: "dead letters of a share group cannot be written"
              description: "`chronosctl group describe` shows why. The records wait until you have fixed the cause. docs/troubleshooting.md#chronosdeadletterswait"
  # ChronosShareGroupFull fires if a partition has been full for five minutes.
  - interval: 1m
    input_series:
      - series: 'chronos_share_full_partitions{instance="n1:9644"}'
        values: "1x20"
    alert_rule_test:
      - eval_time: 4m
        alertname: ChronosShareGroupFull
        exp_alerts: []
      - eval_time: 6m
        alertname: ChronosShareGroupFull
        exp_alerts:
          - exp_labels: { severity: "page", instance: "n1:9644" }
            exp_annotations:
              summary: "a share group gets no new records, because too many wait for a retry, for their key or for the dead-letter topic"
              description: "Find out why its records fail, or raise chronos.share.parked.max. docs/troubleshooting.md#chronossharegroupfull"
  # ChronosRetentionHeldBack fires once if two nodes have kept expired records for an hour.
  - interval: 1m
    input_series:
      - series: 'chronos_retention_held_back_bytes{instance="n1:9644",topic="t",work="open dead letters",command="chronosctl dlq purge t"}'
        values: "5x70"
      - series: 'chronos_retention_held_back_bytes{instance="n2:9644",topic="t",work="open dead letters",command="chronosctl dlq purge t"}'
        values: "7x70"
    alert_rule_test:
      - eval_time: 59m
        alertname: ChronosRetentionHeldBack
        exp_alerts: []
      - eval_time: 61m
        alertname: ChronosRetentionHeldBack
        exp_alerts:
          - exp_labels: { severity: "warn", topic: "t", work: "open dead letters", command: "chronosctl dlq purge t" }
            exp_annotations:
              summary: "retention of t keeps open dead letters"
              description: "Finish that work, or discard it with `chronosctl dlq purge t`. docs/troubleshooting.md#chronosretentionheldback"
  # ChronosShareGroupStalls fires five minutes after a record has become an hour old.
  - interval: 1m
    input_series:
      - series: 'chronos_share_oldest_unfinished_age_seconds{instance="n1:9644",group="mailers"}'
        values: "3000+60x20"
    alert_rule_test:
      - eval_time: 14m
        alertname: ChronosShareGroupStalls
        exp_alerts: []
      - eval_time: 17m
        alertname: ChronosShareGroupStalls
        exp_alerts:
          - exp_labels: { severity: "warn", instance: "n1:9644", group: "mailers" }
            exp_annotations:
              summary: "the share group mailers has a record that is unfinished after an hour"
              description: "`chronosctl group records` shows whether a member is processing the record, or why the record waits. docs/troubleshooting.md#chronossharegroupstalls"
  # ChronosShareGroupLosesRecords fires if a record was removed.
  - interval: 1m
    input_series:
      - series: 'chronos_share_removed_records_total{instance="n1:9644"}'
        values: "0x4 1x15"
    alert_rule_test:
      - eval_time: 4m
        alertname: ChronosShareGroupLosesRecords
        exp_alerts: []
      - eval_time: 6m
        alertname: ChronosShareGroupLosesRecords
        exp_alerts:
          - exp_labels: { severity: "warn", instance: "n1:9644" }
            exp_annotations:
              summary: "records of a share group were removed before their next try"
              description: "The log names them. Check share.retention.ms, share.retention.bytes and compaction. docs/troubleshooting.md#chronossharegrouplosesrecords"
  # ChronosTaskFailed fires once if two nodes report TASK_FAILED.
  - interval: 1m
    input_series:
      - series: 'chronos_health_problems{instance="n1:9644",reason="TASK_FAILED"}'
        values: "0 1x40"
      - series: 'chronos_health_problems{instance="n2:9644",reason="TASK_FAILED"}'
        values: "0 1x40"
    alert_rule_test:
      - eval_time: 0m
        alertname: ChronosTaskFailed
        exp_alerts: []
      - eval_time: 1m
        alertname: ChronosTaskFailed
        exp_alerts:
          - exp_labels: { severity: "page" }
            exp_annotations:
              summary: "a background task of a node has failed"
              description: "`chronosctl cluster health` names the node. Restart it, and report the error in its log. docs/troubleshooting.md#chronostaskfailed"
  # ChronosNodeLost fires once if two nodes report NODE_LOST.
  - interval: 1m
    input_series:
      - series: 'chronos_health_problems{instance="n1:9644",reason="NODE_LOST"}'
        values: "0 1x40"
      - series: 'chronos_health_problems{instance="n2:9644",reason="NODE_LOST"}'
        values: "0 1x40"
    alert_rule_test:
      - eval_time: 5m
        alertname: ChronosNodeLost
        exp_alerts: []
      - eval_time: 6m
        alertname: ChronosNodeLost
        exp_alerts:
          - exp_labels: { severity: "page" }
            exp_annotations:
              summary: "a node does not take part in the cluster"
              description: "`chronosctl cluster health` names the node and the cause. Start it, or fix its links. docs/troubleshooting.md#chronosnodelost"
  # ChronosRefillThrottled fires once if two nodes report REFILL_THROTTLED.
  - interval: 1m
    input_series:
      - series: 'chronos_health_problems{instance="n1:9644",reason="REFILL_THROTTLED"}'
        values: "0 1x40"
      - series: 'chronos_health_problems{instance="n2:9644",reason="REFILL_THROTTLED"}'
        values: "0 1x40"
    alert_rule_test:
      - eval_time: 5m
        alertname: ChronosRefillThrottled
        exp_alerts: []
      - eval_time: 6m
        alertname: ChronosRefillThrottled
        exp_alerts:
          - exp_labels: { severity: "warn" }
            exp_annotations:
              summary: "a throttle keeps the replicas of a node out of sync for over ten minutes"
              description: "Raise the throttle, or run `chronosctl cluster throttle off`. docs/troubleshooting.md#chronosrefillthrottled"
  # ChronosDeliveriesPaused fires once if two nodes report DELIVERIES_PAUSED.
  - interval: 1m
    input_series:
      - series: 'chronos_health_problems{instance="n1:9644",reason="DELIVERIES_PAUSED"}'
        values: "0 1x40"
      - series: 'chronos_health_problems{instance="n2:9644",reason="DELIVERIES_PAUSED"}'
        values: "0 1x40"
    alert_rule_test:
      - eval_time: 15m
        alertname: ChronosDeliveriesPaused
        exp_alerts: []
      - eval_time: 16m
        alertname: ChronosDeliveriesPaused
        exp_alerts:
          - exp_labels: { severity: "page" }
            exp_annotations:
              summary: "deliveries of held records are paused"
              description: "An operator, a recovery or a restore has paused them. When that work is done, run `chronosctl cluster resume-deliveries`. docs/troubleshooting.md#chronosdeliveriespaused"
  # ChronosMessageIdsLost fires once if two nodes report IDS_LOST.
  - interval: 1m
    input_series:
      - series: 'chronos_health_problems{instance="n1:9644",reason="IDS_LOST"}'
        values: "0 1x40"
      - series: 'chronos_health_problems{instance="n2:9644",reason="IDS_LOST"}'
        values: "0 1x40"
    alert_rule_test:
      - eval_time: 1m
        alertname: ChronosMessageIdsLost
        exp_alerts: []
      - eval_time: 2m
        alertname: ChronosMessageIdsLost
        exp_alerts:
          - exp_labels: { severity: "page" }
            exp_annotations:
              summary: "1 partitions have lost message ids, and refuse records with an id"
              description: "`chronosctl cluster health` names them. Wait for chronos.dedup.window.ms, or accept possible duplicates with chronos.dedup.lost.ids=free. docs/troubleshooting.md#chronosmessageidslost"
  # ChronosCertificateExpires fires once if two nodes report CERTIFICATE_EXPIRES.
  - interval: 1m
    input_series:
      - series: 'chronos_health_problems{instance="n1:9644",reason="CERTIFICATE_EXPIRES"}'
        values: "0 1x40"
      - series: 'chronos_health_problems{instance="n2:9644",reason="CERTIFICATE_EXPIRES"}'
        values: "0 1x40"
    alert_rule_test:
      - eval_time: 0m
        alertname: ChronosCertificateExpires
        exp_alerts: []
      - eval_time: 1m
        alertname: ChronosCertificateExpires
        exp_alerts:
          - exp_labels: { severity: "warn" }
            exp_annotations:
              summary: "a certificate expires soon, or has expired"
              description: "Clients cannot connect after that. `chronosctl cluster health` names the node. Replace the file of ssl.keystore.location; no restart is needed. docs/troubleshooting.md#chronoscertificateexpires"
  # ChronosCertificateNotLoaded fires once if two nodes report CERTIFICATE_NOT_LOADED.
  - interval: 1m
    input_series:
      - series: 'chronos_health_problems{instance="n1:9644",reason="CERTIFICATE_NOT_LOADED"}'
        values: "0 1x40"
      - series: 'chronos_health_problems{instance="n2:9644",reason="CERTIFICATE_NOT_LOADED"}'
        values: "0 1x40"
    alert_rule_test:
      - eval_time: 5m
        alertname: ChronosCertificateNotLoaded
        exp_alerts: []
      - eval_time: 6m
        alertname: ChronosCertificateNotLoaded
        exp_alerts:
          - exp_labels: { severity: "warn" }
            exp_annotations:
              summary: "a node cannot load its certificate, and would not start again"
              description: "The node still uses the earlier certificate. `chronosctl cluster health` names the node and the cause. Fix the files before the next restart. docs/troubleshooting.md#chronoscertificatenotloaded"
  # ChronosBackupLate fires once if two nodes report BACKUP_LATE.
  - interval: 1m
    input_series:
      - series: 'chronos_health_problems{instance="n1:9644",reason="BACKUP_LATE"}'
        values: "0 1x40"
      - series: 'chronos_health_problems{instance="n2:9644",reason="BACKUP_LATE"}'
        values: "0 1x40"
    alert_rule_test:
      - eval_time: 5m
        alertname: ChronosBackupLate
        exp_alerts: []
      - eval_time: 6m
        alertname: ChronosBackupLate
        exp_alerts:
          - exp_labels: { severity: "warn" }
            exp_annotations:
              summary: "the backup has no recent complete restore point"
              description: "`chronosctl backup status` shows why. docs/troubleshooting.md#chronosbackuplate"
  # ChronosUnderMinIsr fires once if two nodes report UNDER_MIN_ISR.
  - interval: 1m
    input_series:
      - series: 'chronos_health_problems{instance="n1:9644",reason="UNDER_MIN_ISR"}'
        values: "0 1x40"
      - series: 'chronos_health_problems{instance="n2:9644",reason="UNDER_MIN_ISR"}'
        values: "0 1x40"
    alert_rule_test:
      - eval_time: 2m
        alertname: ChronosUnderMinIsr
        exp_alerts: []
      - eval_time: 4m
        alertname: ChronosUnderMinIsr
        exp_alerts:
          - exp_labels: { severity: "page" }
            exp_annotations:
              summary: "1 partitions of the cluster have fewer replicas in sync than min.insync.replicas"
              description: "Producers with acks=all are refused, and held records wait. `chronosctl cluster health` names the nodes that are lost or behind. docs/troubleshooting.md#chronosunderminisr"
  # ChronosUnderReplicated fires once if two nodes report NOT_IN_SYNC.
  - interval: 1m
    input_series:
      - series: 'chronos_health_problems{instance="n1:9644",reason="NOT_IN_SYNC"}'
        values: "0 1x40"
      - series: 'chronos_health_problems{instance="n2:9644",reason="NOT_IN_SYNC"}'
        values: "0 1x40"
    alert_rule_test:
      - eval_time: 15m
        alertname: ChronosUnderReplicated
        exp_alerts: []
      - eval_time: 16m
        alertname: ChronosUnderReplicated
        exp_alerts:
          - exp_labels: { severity: "warn" }
            exp_annotations:
              summary: "1 partitions of the cluster have a replica that is not in sync"
              description: "Clients notice nothing, but the loss of another node can stop these partitions. `chronosctl cluster health` names the nodes that are lost or behind. docs/troubleshooting.md#chronosunderreplicated"
  # ChronosUnderMinIsr does not fire for the cluster if it fires for a node.
  - interval: 1m
    input_series:
      - series: 'chronos_health_problems{instance="n2:9644",reason="UNDER_MIN_ISR"}'
        values: "0 1x40"
      - series: 'chronos_cluster_under_min_isr_partitions{instance="n1:9644"}'
        values: "0 1x5"
    alert_rule_test:
      - eval_time: 1m
        alertname: ChronosUnderMinIsr
        exp_alerts: []
      - eval_time: 4m
        alertname: ChronosUnderMinIsr
        exp_alerts:
          - exp_labels: { severity: "page", instance: "n1:9644" }
            exp_annotations:
              summary: "1 partitions of n1:9644 have fewer replicas in sync than min.insync.replicas"
              description: "Producers with acks=all are refused, and held records wait. `chronosctl cluster health` names the nodes that are lost or behind. docs/troubleshooting.md#chronosunderminisr"
  # ChronosDegraded fires for a mild reason, and not for one with its own alert.
  - interval: 1m
    input_series:
      - series: 'chronos_health_problems{instance="n1:9644",reason="SET_ASIDE"}'
        values: "0 1x40"
      - series: 'chronos_health_problems{instance="n1:9644",reason="NODE_LOST"}'
        values: "0 1x40"
    alert_rule_test:
      - eval_time: 15m
        alertname: ChronosDegraded
        exp_alerts: []
      - eval_time: 16m
        alertname: ChronosDegraded
        exp_alerts:
          - exp_labels: { severity: "warn", reason: "SET_ASIDE" }
            exp_annotations:
              summary: "the health check reports SET_ASIDE"
              description: "`chronosctl cluster health` says what is affected, and what to do. docs/troubleshooting.md#chronosdegraded"
  # ChronosDegraded fires for damage that outlasts a repair.
  - interval: 1m
    input_series:
      - series: 'chronos_health_problems{instance="n1:9644",reason="DAMAGED"}'
        values: "0 1x40"
      - series: 'chronos_log_damaged_places{instance="n1:9644"}'
        values: "0x40"
      - series: 'chronos_cluster_replicas_repairing{instance="n1:9644"}'
        values: "1x19 0x20"
    alert_rule_test:
      - eval_time: 34m
        alertname: ChronosDegraded
        exp_alerts: []
      - eval_time: 35m
        alertname: ChronosDegraded
        exp_alerts:
          - exp_labels: { severity: "warn", reason: "DAMAGED" }
            exp_annotations:
              summary: "the health check reports DAMAGED"
              description: "`chronosctl cluster health` says what is affected, and what to do. docs/troubleshooting.md#chronosdegraded"
  # ChronosNoNodes fires five minutes after the last target is gone.
  - interval: 1m
    input_series:
      - series: 'up{job="chronosdb",instance="n1:9644"}'
        values: "1 0x8 stale"
    alert_rule_test:
      - eval_time: 14m
        alertname: ChronosNoNodes
        exp_alerts: []
      - eval_time: 15m
        alertname: ChronosNoNodes
        exp_alerts:
          - exp_labels: { severity: "page", job: "chronosdb" }
            exp_annotations:
              summary: "Prometheus knows no node, so no other alert can fire"
              description: "Check that the scrape job has the name chronosdb, and has targets. In Kubernetes, check that the pods are scheduled. docs/troubleshooting.md#chronosnonodes"
  # ChronosIndexNotMerged fires after lookups have become slow.
  - interval: 1m
    input_series:
      - series: 'chronos_dedup_lookup_duration_seconds_bucket{instance="n1:9644",le="0.08192"}'
        values: "0+60x20 1200x24"
      - series: 'chronos_dedup_lookup_duration_seconds_bucket{instance="n1:9644",le="0.16384"}'
        values: "0+60x45"
      - series: 'chronos_dedup_lookup_duration_seconds_bucket{instance="n1:9644",le="+Inf"}'
        values: "0+60x45"
    alert_rule_test:
      - eval_time: 20m
        alertname: ChronosIndexNotMerged
        exp_alerts: []
      - eval_time: 45m
        alertname: ChronosIndexNotMerged
        exp_alerts:
          - exp_labels: { severity: "warn", instance: "n1:9644" }
            exp_annotations:
              summary: "lookups in the index of message ids take 159.7ms at p95"
              description: "The disk is too slow to read the index, or to merge its files. `chronosctl dedup stats` shows their number. docs/troubleshooting.md#chronosindexnotmerged"
  # ChronosReplicaRepaired fires for a while if the first scrape has the event already.
  - interval: 1m
    input_series:
      - series: 'chronos_cluster_replica_repairs_total{instance="n1:9644"}'
        values: "1x70"
      - series: 'chronos_uptime_seconds{instance="n1:9644"}'
        values: "10+60x70"
    alert_rule_test:
      - eval_time: 61m
        alertname: ChronosReplicaRepaired
        exp_alerts: []
      - eval_time: 1m
        alertname: ChronosReplicaRepaired
        exp_alerts:
          - exp_labels: { severity: "warn", instance: "n1:9644" }
            exp_annotations:
              summary: "damaged replicas were copied again from other nodes"
              description: "Nothing is lost, but the disk may be failing. docs/troubleshooting.md#chronosreplicarepaired"
  # ChronosShareGroupLosesRecords fires for a while if the first scrape has the event already.
  - interval: 1m
    input_series:
      - series: 'chronos_share_removed_records_total{instance="n1:9644"}'
        values: "1x70"
      - series: 'chronos_uptime_seconds{instance="n1:9644"}'
        values: "10+60x70"
    alert_rule_test:
      - eval_time: 61m
        alertname: ChronosShareGroupLosesRecords
        exp_alerts: []
      - eval_time: 1m
        alertname: ChronosShareGroupLosesRecords
        exp_alerts:
          - exp_labels: { severity: "warn", instance: "n1:9644" }
            exp_annotations:
              summary: "records of a share group were removed before their next try"
              description: "The log names them. Check share.retention.ms, share.retention.bytes and compaction. docs/troubleshooting.md#chronossharegrouplosesrecords"
  # ChronosHeldRecordsCannotFire fires for a while if the first scrape has the event already.
  - interval: 1m
    input_series:
      - series: 'chronos_schedule_failed_total{topic="t",instance="n1:9644"}'
        values: "1x70"
      - series: 'chronos_uptime_seconds{instance="n1:9644"}'
        values: "10+60x70"
    alert_rule_test:
      - eval_time: 11m
        alertname: ChronosHeldRecordsCannotFire
        exp_alerts: []
      - eval_time: 1m
        alertname: ChronosHeldRecordsCannotFire
        exp_alerts:
          - exp_labels: { severity: "page", instance: "n1:9644", topic: "t" }
            exp_annotations:
              summary: "held records of t cannot be delivered: they are damaged on the disk"
              description: "The log names the partition and the schedule ids. Check the disk. Then produce the records again, and cancel the damaged ones, which stay held until they are cancelled. docs/troubleshooting.md#chronosheldrecordscannotfire"
  # ChronosPendingGrows is silent after all records were cancelled.
  - interval: 1m
    input_series:
      - series: 'chronos_schedule_pending_messages{instance="n1:9644",topic="t"}'
        values: "0+100000x90 stale"
    alert_rule_test:
      - eval_time: 92m
        alertname: ChronosPendingGrows
        exp_alerts: []
