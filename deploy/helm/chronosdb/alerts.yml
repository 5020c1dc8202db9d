# Alert rules for Prometheus, tested by alerts_test.yml and `make test-alerts`. The name of each metric ends with its unit.
# The rules need a scrape job with the name "chronosdb". Severity `page` needs somebody at once, `warn` can wait until the morning.
# Each description says what to do first; docs/troubleshooting.md has more under the name of the alert.
# Each node reports chronos_health_problems for its whole cluster, so `instance` must be the only label that differs between nodes.
# increase() misses what a node has counted before its first scrape, so rules for rare events also look at the uptime.
groups:
  - name: chronosdb-node
    rules:
      - alert: ChronosNodeDown
        expr: up{job="chronosdb"} == 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "Prometheus gets no response from {{ $labels.instance }}"
          description: "Check whether the process runs, and read its last log lines: a node with damaged data refuses to start. docs/troubleshooting.md#chronosnodedown"
      # For several clusters, copy this rule with the labels of each.
      - alert: ChronosNoNodes
        expr: absent(up{job="chronosdb"})
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "Prometheus knows no node, so no other alert can fire"
          description: "Check that the scrape job has the name chronosdb, and has targets. In Kubernetes, check that the pods are scheduled. docs/troubleshooting.md#chronosnonodes"
      - alert: ChronosNodeRestarts
        expr: resets(chronos_uptime_seconds[1h]) > 2
        labels: { severity: warn }
        annotations:
          summary: "{{ $labels.instance }} started {{ $value }} times in an hour"
          description: "Read the last log lines before each start, and search the kernel log for `Out of memory`. docs/troubleshooting.md#chronosnoderestarts"
      - alert: ChronosTaskFailed
        expr: max without (instance, reason) (chronos_health_problems{reason="TASK_FAILED"}) > 0
        labels: { severity: page }
        annotations:
          summary: "a background task of a node has failed"
          description: "`chronosctl cluster health` names the node. Restart it, and report the error in its log. docs/troubleshooting.md#chronostaskfailed"
      # Covers the reasons without an alert of their own, and damage that no other alert shows, such as a disk that keeps failing.
      - alert: ChronosDegraded
        expr: >-
          max without (instance) (chronos_health_problems{reason=~"CLOCK_DIFFERS|COPIES_DROPPED|HELD_TWICE|KEYS_MISPLACED|LINK_BLOCKED|ONE_REPLICA|RECORDS_GIVEN_UP|SAME_ADDRESS|SAME_RACK|SETTINGS_DIFFER|SET_ASIDE|TOO_SLOW|TWO_REPLICAS|UPGRADE_NOT_FINISHED"}) > 0
          or (max without (instance) (chronos_health_problems{reason="DAMAGED"}) > 0
          unless ignoring (instance, reason) chronos_log_damaged_places + chronos_cluster_replicas_repairing > 0)
        for: 15m
        labels: { severity: warn }
        annotations:
          summary: "the health check reports {{ $labels.reason }}"
          description: "`chronosctl cluster health` says what is affected, and what to do. docs/troubleshooting.md#chronosdegraded"
      - alert: ChronosPartitionOffline
        expr: chronos_partitions{state="offline"} > 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.instance }} cannot be read or written"
          description: "`chronosctl cluster health` names the partitions and the causes. After a failed write or sync, repair the disk and restart the node. For damaged data, `chronosdb wal verify` shows the place. docs/troubleshooting.md#chronospartitionoffline"
      # Errors that clients get in normal operation do not count.
      - alert: ChronosRequestErrors
        expr: >-
          sum by (instance, api) (rate(chronos_kafka_requests_total{error!~"none|ConcurrentTransactions|FetchSessionIdNotFound|GroupIdNotFound|IllegalGeneration|MemberIdRequired|RebalanceInProgress|UnknownMemberId|UnsupportedVersion"}[5m]))
          / sum by (instance, api) (rate(chronos_kafka_requests_total[5m])) > 0.01
        for: 10m
        labels: { severity: warn }
        annotations:
          summary: "{{ $value | humanizePercentage }} of {{ $labels.api }} requests fail"
          description: "The label `error` of chronos_kafka_requests_total names the error. KafkaStorageError means a problem with the disk; most others are mistakes of a client. docs/troubleshooting.md#chronosrequesterrors"
      - alert: ChronosProduceSlow
        expr: histogram_quantile(0.95, sum by (instance, le) (rate(chronos_kafka_request_duration_seconds_bucket{api="Produce"}[5m]))) > 0.1
        for: 5m
        labels: { severity: warn }
        annotations:
          summary: "Produce requests take {{ $value | humanizeDuration }} at p95"
          description: "Acks wait for syncs: check chronos_log_fsync_duration_seconds and the load of the processors. A record whose message id is in an open transaction waits for the end of that transaction. docs/troubleshooting.md#chronosproduceslow"
      # A fetch waits for new records as long as the client asks: half a second by default, 5 s in some clients. Only longer fetches are slow.
      - alert: ChronosFetchSlow
        expr: >-
          1 - sum by (instance) (rate(chronos_kafka_request_duration_seconds_bucket{api="Fetch",le="8.192"}[5m]))
          / sum by (instance) (rate(chronos_kafka_request_duration_seconds_bucket{api="Fetch",le="+Inf"}[5m])) > 0.05
        for: 5m
        labels: { severity: warn }
        annotations:
          summary: "{{ $value | humanizePercentage }} of fetches take longer than 8 s"
          description: "If your clients set fetch.max.wait.ms above 8 s, raise the threshold. Otherwise check whether the disk is busy with reads of old segments, and whether consumers read their responses. docs/troubleshooting.md#chronosfetchslow"

  - name: chronosdb-storage
    rules:
      - alert: ChronosSyncSlow
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(chronos_log_fsync_duration_seconds_bucket[5m]))) > 0.5
        for: 5m
        labels: { severity: warn }
        annotations:
          summary: "syncs take {{ $value | humanizeDuration }} at p99: acks and deliveries wait for them"
          description: "Check whether other programs write to the disk, whether the provider limits it, and whether it is failing. docs/troubleshooting.md#chronossyncslow"
      - alert: ChronosLogDamaged
        expr: chronos_log_damaged_places > 0
        labels: { severity: page }
        annotations:
          summary: "a scrub found {{ $value }} damaged places in segments: their offsets cannot be read"
          description: "The log names the files. Check the disk. Another replica repairs the damage; if there is none, first copy the data folder. docs/troubleshooting.md#chronoslogdamaged"
      - alert: ChronosReplicaRepaired
        expr: >-
          increase(chronos_cluster_replica_repairs_total[1h]) > 0 or chronos_cluster_replicas_repairing > 0
          or (chronos_cluster_replica_repairs_total > 0 and chronos_uptime_seconds < 3600)
        labels: { severity: warn }
        annotations:
          summary: "damaged replicas were copied again from other nodes"
          description: "Nothing is lost, but the disk may be failing. docs/troubleshooting.md#chronosreplicarepaired"
      - alert: ChronosCompactionFails
        expr: chronos_log_compaction_failing_logs > 0
        for: 30m
        labels: { severity: warn }
        annotations:
          summary: "{{ $value }} logs cannot be compacted and grow"
          description: "No data is lost, and compaction is tried again. The log names the cause: mostly a full disk or a damaged segment. docs/troubleshooting.md#chronoscompactionfails"
      # RocksDB does not estimate the backlog of its universal compaction, so this rule looks at the effect.
      - alert: ChronosIndexNotMerged
        expr: histogram_quantile(0.95, sum by (instance, le) (rate(chronos_dedup_lookup_duration_seconds_bucket[5m]))) > 0.1
        for: 15m
        labels: { severity: warn }
        annotations:
          summary: "lookups in the index of message ids take {{ $value | humanizeDuration }} at p95"
          description: "The disk is too slow to read the index, or to merge its files. `chronosctl dedup stats` shows their number. docs/troubleshooting.md#chronosindexnotmerged"
      # `chronosctl cluster health` has the same limit. Producers can write 1 GiB in a few seconds.
      - alert: ChronosDiskNearlyFull
        expr: chronos_storage_disk_free_bytes < 1024 * 1024 * 1024
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "the disk of {{ $labels.instance }} has {{ $value | humanize1024 }}B left"
          description: "On a full disk, produce requests are refused and due records are delivered late; reads still work. Free space outside of the data folder, or shorten retention.ms. Never delete files in the data folder. docs/troubleshooting.md#chronosdisknearlyfull"
      - alert: ChronosDiskLow
        expr: >-
          chronos_storage_disk_free_bytes < 10 * 1024 * 1024 * 1024
          and chronos_storage_disk_free_bytes < 0.05 * chronos_storage_disk_total_bytes
        for: 5m
        labels: { severity: warn }
        annotations:
          summary: "the disk of {{ $labels.instance }} has {{ $value | humanize1024 }}B left, less than 5 %"
          description: "`chronosctl rpc TopicService/ListTopics` shows the bytes of each topic, `chronosctl schedule stats` those of held records. Shorten the retention, or use a larger disk. docs/troubleshooting.md#chronosdisklow"
      - alert: ChronosDiskFillsUp
        expr: predict_linear(chronos_storage_disk_free_bytes[1h], 4 * 3600) < 0
        for: 30m
        labels: { severity: page }
        annotations:
          summary: "the disk of {{ $labels.instance }} will be full in less than 4 hours at the current rate"
          description: "For half an hour, more has been written than deleted: by a producer, a replay job, compaction or another program. Retention may still free space: check retention.ms of the topics that grow. docs/troubleshooting.md#chronosdiskfillsup"

  - name: chronosdb-metadata
    rules:
      - alert: ChronosRaftNoLeader
        expr: chronos_raft_has_leader == 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} has no Raft leader and cannot change metadata"
          description: "In a cluster, this node does not reach most of the voters: start the nodes that `chronosctl cluster health` names. A single node still serves its open partitions: search its log for `openraft`, then restart it. docs/troubleshooting.md#chronosraftnoleader"
      # Fires for many entries, and for a few that are never applied: after a failed write, the node applies no more entries.
      - alert: ChronosRaftApplyLags
        expr: >-
          chronos_raft_apply_lag_entries > 100
          or (chronos_raft_apply_lag_entries > 0
          and chronos_raft_log_end - chronos_raft_apply_lag_entries == (chronos_raft_log_end offset 5m) - (chronos_raft_apply_lag_entries offset 5m))
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} has not applied {{ $value }} entries of the metadata log"
          description: "Changes of topics and settings time out and do not take effect. If `applied` in `chronosctl cluster raft` grows, the disk is slow. Otherwise a write has failed (`a metadata change failed` in the log): free disk space and restart the node. docs/troubleshooting.md#chronosraftapplylags"

  - name: chronosdb-cluster
    rules:
      # Also fires for a node that is cut off, and for one without an `up` series, such as a pod that is not scheduled.
      - alert: ChronosNodeLost
        expr: max without (instance, reason) (chronos_health_problems{reason="NODE_LOST"}) > 0
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "a node does not take part in the cluster"
          description: "`chronosctl cluster health` names the node and the cause. Start it, or fix its links. docs/troubleshooting.md#chronosnodelost"
      - alert: ChronosPartitionLeaderless
        expr: max without (instance) (chronos_cluster_leaderless_partitions) > 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "{{ $value }} partitions have no leader: they cannot be read or written"
          description: "`chronosctl cluster health` names the partitions, and the nodes that have their records. Start one of these nodes. docs/troubleshooting.md#chronospartitionleaderless"
      # Only the health check knows of a leader that lacks message ids. The range keeps one outdated check from paging.
      - alert: ChronosUnderMinIsr
        expr: chronos_cluster_under_min_isr_partitions > 0 or ignoring (instance) max without (instance, reason) (min_over_time(chronos_health_problems{reason="UNDER_MIN_ISR"}[2m])) > 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "{{ $value }} partitions of {{ or $labels.instance `the cluster` }} have fewer replicas in sync than min.insync.replicas"
          description: "Producers with acks=all are refused, and held records wait. `chronosctl cluster health` names the nodes that are lost or behind. docs/troubleshooting.md#chronosunderminisr"
      # Only the health check knows of a follower that lacks message ids.
      - alert: ChronosUnderReplicated
        expr: chronos_cluster_under_replicated_partitions > 0 or ignoring (instance) max without (instance, reason) (chronos_health_problems{reason="NOT_IN_SYNC"}) > 0
        for: 15m
        labels: { severity: warn }
        annotations:
          summary: "{{ $value }} partitions of {{ or $labels.instance `the cluster` }} have a replica that is not in sync"
          description: "Clients notice nothing, but the loss of another node can stop these partitions. `chronosctl cluster health` names the nodes that are lost or behind. docs/troubleshooting.md#chronosunderreplicated"
      - alert: ChronosRefillThrottled
        expr: max without (instance, reason) (chronos_health_problems{reason="REFILL_THROTTLED"}) > 0
        for: 5m
        labels: { severity: warn }
        annotations:
          summary: "a throttle keeps the replicas of a node out of sync for over ten minutes"
          description: "Raise the throttle, or run `chronosctl cluster throttle off`. docs/troubleshooting.md#chronosrefillthrottled"

  - name: chronosdb-held-records
    rules:
      - alert: ChronosDeliveriesPaused
        expr: max without (instance, reason) (chronos_health_problems{reason="DELIVERIES_PAUSED"}) > 0
        for: 15m
        labels: { severity: page }
        annotations:
          summary: "deliveries of held records are paused"
          description: "An operator, a recovery or a restore has paused them. When that work is done, run `chronosctl cluster resume-deliveries`. docs/troubleshooting.md#chronosdeliveriespaused"
      - alert: ChronosHeldRecordsLate
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(chronos_schedule_delivery_lateness_seconds_bucket[5m]))) > 1
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "held records are delivered {{ $value | humanizeDuration }} late at p99"
          description: "`chronosctl schedule stats` shows whether many records are due at once. Otherwise syncs are slow, or the node was stopped when the records were due. docs/troubleshooting.md#chronosheldrecordslate"
      - alert: ChronosHeldRecordsOverdue
        expr: chronos_schedule_oldest_overdue_seconds > 30
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "a held record has been due for {{ $value | humanizeDuration }} and is not delivered"
          description: "The disk is full, or a write or sync of the partition's log has failed. `chronosctl cluster health` names the partition. After space is freed, delivery continues by itself. After a failed write or sync, restart the node if the partition has no other replica. docs/troubleshooting.md#chronosheldrecordsoverdue"
      - alert: ChronosHeldRecordsCannotFire
        expr: increase(chronos_schedule_failed_total[10m]) > 0 or (chronos_schedule_failed_total > 0 and ignoring (topic) chronos_uptime_seconds < 600)
        labels: { severity: page }
        annotations:
          summary: "held records of {{ $labels.topic }} cannot be delivered: they are damaged on the disk"
          description: "The log names the partition and the schedule ids. Check the disk. Then produce the records again, and cancel the damaged ones, which stay held until they are cancelled. docs/troubleshooting.md#chronosheldrecordscannotfire"
      - alert: ChronosPendingPinsDisk
        expr: chronos_schedule_pinned_bytes > 10e9
        for: 1h
        labels: { severity: warn }
        annotations:
          summary: "held records keep {{ $value | humanize1024 }}B of old segments on the disk"
          description: "Retention cannot delete segments with many held records. `chronosctl schedule stats` shows the topics with the longest delays. Cancel records that nobody needs, or use a larger disk. docs/troubleshooting.md#chronospendingpinsdisk"
      # The limit is 100 million held records per topic and node. Set it to your chronos.schedule.max.pending.records.
      # The second condition ends the alert when the topic has no held records left.
      - alert: ChronosPendingGrows
        expr: predict_linear(chronos_schedule_pending_messages[6h], 24 * 3600) > 100e6 and chronos_schedule_pending_messages
        for: 1h
        labels: { severity: warn }
        annotations:
          summary: "{{ $labels.topic }} will have {{ $value | humanize }} held records in a day at the current rate"
          description: "`chronosctl schedule list` shows the held records. chronos.schedule.max.pending.records limits their number: when it is reached, batches with held records are refused. docs/troubleshooting.md#chronospendinggrows"
      - alert: ChronosBatchesRefused
        expr: sum by (instance, topic) (rate(chronos_topic_batches_refused_total[5m])) > 0
        for: 15m
        labels: { severity: warn }
        annotations:
          summary: "{{ $value | humanize }} batches per second of {{ $labels.topic }} are refused because of their records"
          description: "The producer gets the cause: a malformed time or message id, a record without a key in a compacted topic, or too many held records. docs/troubleshooting.md#chronosbatchesrefused"

  - name: chronosdb-message-ids
    rules:
      - alert: ChronosMessageIdsLost
        expr: max without (instance, reason) (chronos_health_problems{reason="IDS_LOST"}) > 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "{{ $value }} partitions have lost message ids, and refuse records with an id"
          description: "`chronosctl cluster health` names them. Wait for chronos.dedup.window.ms, or accept possible duplicates with chronos.dedup.lost.ids=free. docs/troubleshooting.md#chronosmessageidslost"
      - alert: ChronosMessageIdsStayInMemory
        expr: chronos_dedup_ids_in_memory > 1e6
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "the index of message ids accepts no writes: {{ $value | humanize }} ids are in memory"
          description: "At two million, records with a message id are refused. Mostly the disk is full: free some space, and the ids are written to the index by themselves. docs/troubleshooting.md#chronosmessageidsstayinmemory"
      - alert: ChronosMessageIdFilterMissing
        expr: chronos_dedup_filter_ready == 0
        for: 1h
        labels: { severity: warn }
        annotations:
          summary: "the filter of message ids has not been ready for an hour: each new id needs a read of the index"
          description: "If a start cannot load the saved filter, it builds a new one from the whole index. The log shows whether that fails; otherwise reads of the disk are slow. docs/troubleshooting.md#chronosmessageidfiltermissing"
      # All nodes count together, because duplicates move with the leader of their partition.
      - alert: ChronosManyCopies
        expr: >-
          sum without (instance, result) (rate(chronos_dedup_checks_total{result="hit"}[10m])) > 5 * sum without (instance, result) (rate(chronos_dedup_checks_total{result="hit"}[1d]))
          and sum without (instance, result) (rate(chronos_dedup_checks_total{result="hit"}[10m])) > 10
        for: 10m
        labels: { severity: warn }
        annotations:
          summary: "{{ $labels.topic }} gets {{ $value | humanize }} duplicates per second, five times as many as usual"
          description: "Either a producer resends its records, which is harmless, or it gives different records the same message id, and they are lost. `chronosctl dedup lookup` shows the record that has an id. docs/troubleshooting.md#chronosmanycopies"

  # Each node of a cluster reports all replay jobs.
  - name: chronosdb-replay
    rules:
      # Fires until the job is deleted.
      - alert: ChronosReplayJobFailed
        expr: max without (instance) (chronos_replay_jobs{state="failed"}) > 0
        labels: { severity: warn }
        annotations:
          summary: "{{ $value }} replay jobs have failed"
          description: "`chronosctl replay list` shows the cause. A failed job does not continue, but the records that it appended stay. Fix the cause, delete the job, and create a new one that starts where it ended. docs/troubleshooting.md#chronosreplayjobfailed"
      # The second condition is true only while the job runs. A job that has ended also shows no change in five minutes.
      - alert: ChronosReplayJobStalls
        expr: max without (instance) (changes(chronos_replay_job_progress_ratio[5m]) and chronos_replay_job_progress_ratio) == 0
        for: 5m
        labels: { severity: warn }
        annotations:
          summary: "the replay job {{ $labels.replay_job }} has not advanced for 10 minutes"
          description: "The job waits for disk space or for an offline partition, and then continues by itself. A job with a `--speed` also waits where its records are far apart in time: `chronosctl replay watch` shows its position. docs/troubleshooting.md#chronosreplayjobstalls"

  - name: chronosdb-forward
    rules:
      - alert: ChronosPullWaits
        expr: chronos_pull_problems > 0
        for: 2m
        labels: { severity: page }
        annotations:
          summary: "the pull job {{ $labels.pull_job }} waits: new records and cancels in its inbox have no effect yet"
          description: "`chronosctl pull status` shows why. docs/troubleshooting.md#chronospullwaits"
      - alert: ChronosPullLags
        expr: chronos_pull_lag_seconds > 60
        for: 2m
        labels: { severity: warn }
        annotations:
          summary: "the pull job {{ $labels.pull_job }} is more than a minute behind: its records and cancels arrive late"
          description: "`chronosctl pull status` shows why. docs/troubleshooting.md#chronospulllags"
      - alert: ChronosForwardWaits
        expr: chronos_forward_problems > 0
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "the forward job {{ $labels.forward_job }} waits: records do not reach the other cluster"
          description: "`chronosctl forward status` shows why. Nothing is lost while the records are kept. docs/troubleshooting.md#chronosforwardwaits"
      - alert: ChronosJobDeadLetters
        expr: max without (instance) (chronos_job_dead_letters) > 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "the {{ $labels.direction }} job {{ $labels.job_id }} has {{ $value }} open dead letters: these records have not arrived"
          description: "Fix the cause, and run `chronosctl {{ $labels.direction }} redrive {{ $labels.job_id }}`. docs/troubleshooting.md#chronosjobdeadletters"
      # At the limit, records are removed although the other cluster does not have them.
      - alert: ChronosForwardLosesRecords
        expr: chronos_forward_lag_seconds > ignoring (forward_job) group_left () 0.8 * (chronos_forward_retention_seconds > 0)
        labels: { severity: page }
        annotations:
          summary: "records of the forward job {{ $labels.forward_job }} have waited for {{ $value | humanizeDuration }} and will soon be removed"
          description: "Raise forward.retention.ms and reload the settings, then find out with `chronosctl forward status` why they wait. docs/troubleshooting.md#chronosforwardlosesrecords"

  - name: chronosdb-admin
    rules:
      - alert: ChronosBackupLate
        expr: max without (instance, reason) (chronos_health_problems{reason="BACKUP_LATE"}) > 0
        for: 5m
        labels: { severity: warn }
        annotations:
          summary: "the backup has no recent complete restore point"
          description: "`chronosctl backup status` shows why. docs/troubleshooting.md#chronosbackuplate"
      # Errors that are caused by the caller do not count.
      - alert: ChronosAdminErrors
        expr: >-
          sum by (instance, method) (rate(chronos_admin_rpc_duration_seconds_bucket{code=~"Internal|Unavailable",le="+Inf"}[5m]))
          / sum by (instance, method) (rate(chronos_admin_rpc_duration_seconds_bucket{le="+Inf"}[5m])) > 0.05
        for: 10m
        labels: { severity: warn }
        annotations:
          summary: "{{ $value | humanizePercentage }} of {{ $labels.method }} calls fail because of the node"
          description: "The caller gets the cause, and the log has details. Unavailable: a partition is offline, or a coordinator is loading. Internal: mostly a problem with the disk. docs/troubleshooting.md#chronosadminerrors"
      # Two methods are excluded because they always take long: one reads all held records, the other packs a support bundle.
      - alert: ChronosAdminSlow
        expr: >-
          histogram_quantile(0.95, sum by (instance, method, le) (rate(chronos_admin_rpc_duration_seconds_bucket{method!~"MaintenanceService/CreateSupportBundle|ScheduleService/BatchCancelScheduledMessages"}[5m]))) > 1
        for: 15m
        labels: { severity: warn }
        annotations:
          summary: "{{ $labels.method }} takes {{ $value | humanizeDuration }} at p95"
          description: "Lists read the disk, and changes wait for a sync: check chronos_log_fsync_duration_seconds. Otherwise ask for fewer partitions, for smaller pages, or less often. docs/troubleshooting.md#chronosadminslow"

  - name: chronosdb-groups
    rules:
      - alert: ChronosGroupFallsBehind
        expr: sum by (instance, group) (chronos_group_lag_records) > 100000 and sum by (instance, group) (deriv(chronos_group_lag_records[15m])) > 0
        for: 15m
        labels: { severity: warn }
        annotations:
          summary: "group {{ $labels.group }} is {{ $value | humanize }} records behind, and its lag grows"
          description: "`chronosctl group describe` shows the lag and the member of each partition. More members help, up to the number of partitions. docs/troubleshooting.md#chronosgroupfallsbehind"
      # With `unless`, the rule also fires if all groups are empty between two starts of their members.
      - alert: ChronosGroupRebalances
        expr: >-
          increase(chronos_group_rebalances_total[15m]) > 10
          unless increase(chronos_group_rebalances_total[15m]) <= 10 + 10 * sum without (state) (chronos_groups{state!="Empty"})
        for: 15m
        labels: { severity: warn }
        annotations:
          summary: "{{ $value | humanize }} rebalances in 15 minutes"
          description: "Members join and leave often, or take longer than max.poll.interval.ms between polls. `chronosctl group list` shows states and members. docs/troubleshooting.md#chronosgrouprebalances"
      - alert: ChronosGroupLagUnknown
        expr: chronos_group_lag_left_out_offsets > 0
        for: 15m
        labels: { severity: warn }
        annotations:
          summary: "the lag of {{ $value | humanize }} committed offsets is not computed, as there are more than 100,000 or a leader does not answer"
          description: "Alerts on lag do not cover these groups. Delete groups that nobody uses, or shorten offsets.retention.minutes. docs/troubleshooting.md#chronosgrouplagunknown"

  - name: chronosdb-share-groups
    rules:
      - alert: ChronosDeadLettersWait
        expr: chronos_share_dead_letter_problems > 0
        for: 5m
        labels: { severity: warn }
        annotations:
          summary: "dead letters of a share group cannot be written"
          description: "`chronosctl group describe` shows why. The records wait until you have fixed the cause. docs/troubleshooting.md#chronosdeadletterswait"
      - alert: ChronosShareGroupFull
        expr: chronos_share_full_partitions > 0
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "a share group gets no new records, because too many wait for a retry, for their key or for the dead-letter topic"
          description: "Find out why its records fail, or raise chronos.share.parked.max. docs/troubleshooting.md#chronossharegroupfull"
      - alert: ChronosRetentionHeldBack
        expr: sum without (instance) (chronos_retention_held_back_bytes) > 0
        for: 1h
        labels: { severity: warn }
        annotations:
          summary: "retention of {{ $labels.topic }} keeps {{ $labels.work }}"
          description: "Finish that work, or discard it with `{{ $labels.command }}`. docs/troubleshooting.md#chronosretentionheldback"
      - alert: ChronosShareGroupStalls
        expr: chronos_share_oldest_unfinished_age_seconds > 3600
        for: 5m
        labels: { severity: warn }
        annotations:
          summary: "the share group {{ $labels.group }} has a record that is unfinished after an hour"
          description: "`chronosctl group records` shows whether a member is processing the record, or why the record waits. docs/troubleshooting.md#chronossharegroupstalls"
      - alert: ChronosShareGroupLosesRecords
        expr: increase(chronos_share_removed_records_total[1h]) > 0 or (chronos_share_removed_records_total > 0 and chronos_uptime_seconds < 3600)
        labels: { severity: warn }
        annotations:
          summary: "records of a share group were removed before their next try"
          description: "The log names them. Check share.retention.ms, share.retention.bytes and compaction. docs/troubleshooting.md#chronossharegrouplosesrecords"

  - name: chronosdb-security
    rules:
      # Fires when less than 14 days and less than a fifth of the lifetime are left.
      - alert: ChronosCertificateExpires
        expr: max without (instance, reason) (chronos_health_problems{reason="CERTIFICATE_EXPIRES"}) > 0
        labels: { severity: warn }
        annotations:
          summary: "a certificate expires soon, or has expired"
          description: "Clients cannot connect after that. `chronosctl cluster health` names the node. Replace the file of ssl.keystore.location; no restart is needed. docs/troubleshooting.md#chronoscertificateexpires"
      - alert: ChronosCertificateNotLoaded
        expr: max without (instance, reason) (chronos_health_problems{reason="CERTIFICATE_NOT_LOADED"}) > 0
        for: 5m
        labels: { severity: warn }
        annotations:
          summary: "a node cannot load its certificate, and would not start again"
          description: "The node still uses the earlier certificate. `chronosctl cluster health` names the node and the cause. Fix the files before the next restart. docs/troubleshooting.md#chronoscertificatenotloaded"
