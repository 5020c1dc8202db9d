//! Pins the keys of the JSON and YAML that `chronosctl` prints: scripts read them.

use std::{fs, path::Path};

/// The keys of each struct that derives `Serialize`. A key with `?` is left out where it has no value; `..name` stands for the keys of another
/// struct. **Keys stay**: to rename a field, keep its key by `#[serde(rename = "…")]`. New keys are added here.
const KEYS: &str = "
admin/src/commands/acl/mod.rs: principal permission operation resource_type name pattern host
admin/src/commands/backup.rs: url point_ms late problem generations earlier_generations
admin/crates/load-generator/src/args.rs: topic_config set broker_pid
admin/crates/load-generator/src/args.rs: ..common records seconds value_bytes batch_bytes linger_ms acks codec target_records_per_second header held_over_ms message_ids key_bytes keys payload producers sample_every
admin/crates/load-generator/src/args.rs: ..common records
admin/crates/load-generator/src/args.rs: ..common from to records merged batches streams
admin/crates/load-generator/src/args.rs: ..common target_records_per_second seconds warmup_seconds value_bytes acks
admin/crates/load-generator/src/args.rs: ..common records occurrences window_ms after_ms patience_ms value_bytes read_from?
admin/crates/load-generator/src/consume.rs: ..subject ..rates first_record_ms ..cost
admin/crates/load-generator/src/e2e.rs: ..subject ..rates sent errors first_error missing duplicates ..latency send_lag_p50_us send_lag_p99_us send_lag_max_us ..cost
admin/crates/load-generator/src/groups/args.rs: topic partitions broker_pid
admin/crates/load-generator/src/groups/args.rs: ..subject members rounds protocol heartbeat_ms
admin/crates/load-generator/src/groups/args.rs: ..subject groups commits offsets connections in_flight
admin/crates/load-generator/src/groups/args.rs: ..subject groups sample patience_seconds
admin/crates/load-generator/src/groups/args.rs: ..subject transactions producers records over value_bytes
admin/crates/load-generator/src/groups/commit.rs: bench ..args ..cost ..quantiles
admin/crates/load-generator/src/groups/join.rs: bench ..args ..cost stable_ms ..quantiles
admin/crates/load-generator/src/groups/ready.rs: bench ..args ready_ms offsets
admin/crates/load-generator/src/groups/usage.rs: elapsed_seconds per_second client_cpu_seconds broker_cpu_seconds cpu_seconds_per_100k
admin/crates/load-generator/src/held.rs: ..subject ..rates send_seconds errors first_error acked_after_due early max_early_us missing duplicates ..lateness waking_p99_us ..cost
admin/crates/load-generator/src/numbers.rs: latency_samples mean_us p50_us p90_us p99_us p999_us max_us
admin/crates/load-generator/src/produce.rs: ..subject ..rates errors first_error records_per_request ..latency ..cost
admin/crates/load-generator/src/replay.rs: ..subject ..rates first_record_ms last_first_record_ms ..cost
admin/crates/load-generator/src/report.rs: bench bootstrap topic partitions ..args
admin/crates/load-generator/src/report.rs: elapsed_seconds records_total value_bytes_total records_per_second megabytes_per_second
admin/crates/load-generator/src/report.rs: client_cpu_seconds broker_cpu_seconds broker_cpu_user_seconds broker_cpu_system_seconds cpu_seconds_per_gb cpu_seconds_per_million_records rss_start_bytes rss_peak_bytes rss_end_bytes
admin/crates/load-generator/src/report.rs: measure value
admin/crates/load-generator/src/txn.rs: bench ..args ..cost transaction commit waits
admin/src/commands/clock.rs: now_ms ahead_ms
admin/src/commands/cluster/doctor.rs: step node address ok needed problem setting
admin/src/commands/cluster/health.rs: reason subject node message
admin/src/commands/cluster/health.rs: status problems suggestions
admin/src/commands/cluster/leaders.rs: topic partition leader epoch replicas isr lacking_ids
admin/src/commands/cluster/mod.rs: cluster controller nodes topics partitions metadata_version level
admin/src/commands/cluster/mod.rs: leader term log_end applied voters
admin/src/commands/cluster/moves.rs: topic partition from to bytes_to_copy waits_for
admin/src/commands/cluster/nodes.rs: node host port rack controller version up uptime_ms resident_bytes cpu_ms disk_bytes disk_free_bytes log_bytes online offline state leads replicas not_in_sync
admin/src/commands/cluster/nodes.rs: node state address rack controller leads replicas not_in_sync version up
admin/src/commands/cluster/ping.rs: http responds
admin/src/commands/cluster/replicas.rs: topic partition replicas in_sync
admin/src/commands/cluster/replicas.rs: node removed moving
admin/src/commands/cluster/settings.rs: copy_bytes_per_second deliveries_paused
admin/src/commands/cluster/stop.rs: node can_stop reasons
admin/src/commands/cluster/stop.rs: subject message
admin/src/commands/cluster/stop.rs: node drained still_leads without_leader
admin/src/commands/cluster/upgrade.rs: level previous_level
admin/src/commands/config.rs: setting value source read_only what?
admin/src/commands/config.rs: setting before after needs_restart overridden
admin/src/commands/consume.rs: topic partition offset timestamp ..content
admin/src/commands/context.rs: name current bootstrap admin command_config?
admin/src/commands/debug.rs: part level until
admin/src/commands/debug.rs: file bytes
admin/src/commands/dedup.rs: message_id state partition offset accepted accepted_ms expires_ms
admin/src/commands/dedup.rs: topic window window_fill entries bytes copies new expired
admin/src/commands/dedup.rs: entries bytes files in_memory filter_bytes filter_ready cache_bytes
admin/src/commands/demo.rs: value offset due_ms arrived_ms lateness_ms
admin/src/commands/dlq/list.rs: position state time timestamp_ms? ..letter ..content
admin/src/commands/dlq/redrive.rs: redriven unfinished removed too_many refused skipped already_redriven
admin/src/commands/bridge/describe.rs: job topics from? to state records behind lag
admin/src/commands/bridge/describe.rs: job topics from? to state problem records behind lag_ms retained_bytes dead_letters? open_dead_letters? open_request? last_outcome? deliveries_wait? warnings? worker_host worker_process_id partitions back?
admin/src/commands/bridge/describe.rs: topic partition next_offset end_offset problem?
admin/src/commands/bridge/request.rs: job done message open_dead_letters
admin/src/commands/forward/run.rs: topics to job all_records exactly_once
admin/src/commands/group/control.rs: topic position state failed_tries until until_ms?
admin/src/commands/group/describe.rs: group type protocol state coordinator assignor members lag
admin/src/commands/group/describe.rs: group member instance client host epoch partitions assigned
admin/src/commands/group/describe.rs: group topic partition committed end lag records member client host ..progress
admin/src/commands/group/describe.rs: group topic partition ..progress
admin/src/commands/group/list.rs: group type protocol state members lag
admin/src/commands/group/seek.rs: topic partition before after done note
admin/src/commands/group/admin_api.rs: tries waiting next_try next_try_ms? unsent_dead_letters problem
admin/src/commands/produce/report.rs: topic partition offset held effect
admin/src/commands/quota.rs: user client_id ip quota value
admin/src/commands/replay/estimate.rs: records bytes offsets
admin/src/commands/replay/job.rs: job topic into state done remaining records bytes created_ms failure user
admin/src/commands/replay/stream.rs: partition offset timestamp ..content pending
admin/src/commands/rpc.rs: method request answer
admin/src/commands/schedule/apply/mod.rs: schedule_key result changes dry_run schedule_key_base64?
admin/src/commands/schedule/by_key.rs: schedule_key partition rule zone state next next_ms? next_in delivered held_twice schedule_key_base64?
admin/src/commands/schedule/by_key.rs: ..row start until count jitter missed problem? ..record
admin/src/commands/schedule/by_key.rs: due due_ms? due_in
admin/src/commands/schedule/cancel.rs: schedule_id result delivered_offset
admin/src/commands/schedule/cancel.rs: result records
admin/src/commands/schedule/cancel.rs: matched cancelled dry_run
admin/src/commands/schedule/copies.rs: copied duplicate key_changed overdue gone too_old invalid dry_run
admin/src/commands/schedule/get.rs: name due due_ms due_in created key value headers key_base64? value_base64? headers_base64?
admin/src/commands/schedule/history.rs: time event partition schedule_id detail ..for_programs
admin/src/commands/schedule/history.rs: time_ms due_ms offset missed request undecided schedule_key schedule_key_base64?
admin/src/commands/schedule/list.rs: partition schedule_id schedule_key? schedule_key_base64? due due_ms? due_in key value_bytes value key_base64? value_base64? recurring? set_aside?
admin/src/commands/schedule/reschedule.rs: name due due_in
admin/src/commands/schedule/stats.rs: due_from due_before count
admin/src/commands/schedule/watch.rs: time pending next_due next_due_in offline_partitions?
admin/src/commands/settings.rs: setting value source
admin/src/commands/topic/change.rs: topic id partitions bytes held own_settings
admin/src/commands/topic/change.rs: topic partition start_before start_after
admin/src/commands/topic/change.rs: partition offset time timestamp_ms
admin/src/commands/topic/mod.rs: topic partitions
admin/src/commands/topic/mod.rs: partition leader replicas isr start_offset end_offset offline?
admin/src/commands/topic/mod.rs: topic partitions settings
admin/src/commands/topic/restore/mod.rs: topic delivered held skipped groups
admin/src/commands/txn/abort.rs: topic partition producer_id producer_epoch coordinator_epoch aborted error
admin/src/commands/txn/describe.rs: transactional_id coordinator producer_id producer_epoch state timeout_ms started started_ms open_for partitions
admin/src/commands/txn/find_hanging.rs: topic partition producer_id producer_epoch coordinator_epoch start_offset last_written last_written_ms silent_for
admin/src/commands/txn/list.rs: transactional_id coordinator producer_id state
admin/src/commands/txn/terminate.rs: transactional_id producer_id fenced
admin/src/commands/user.rs: user mechanisms
admin/src/commands/version.rs: program version commit rustc profile data_format kafka
admin/crates/workers/src/pull/state.rs: cluster_id inbox_id topic_id job_created_ms start dead_letters goes_back drops_before drops_below delivers_before? partitions redriven_below? redriven_since? redrive? outcome?
admin/crates/workers/src/pull/state.rs: mark sent_since earlier
admin/crates/workers/src/pull/state.rs: next last own
admin/crates/workers/src/pull/state.rs: mark sent_since
admin/crates/workers/src/pull/state.rs: leader_epoch offset
admin/crates/workers/src/pull/state.rs: offset epoch timestamp
admin/crates/workers/src/job/progress.rs: next_offset topic_id leader_epoch? epoch_start? last_timestamp?
admin/crates/workers/src/job/request.rs: request_id has_failed message
admin/crates/workers/src/job/request.rs: request_id ends dead_letters sent superseded discarded open reason
admin/crates/workers/src/forward/ledger.rs: version target is_ahead_of_target has_moved dead_letters open_dead_letters last_redriven redrive outcome
admin/crates/workers/src/forward/ledger.rs: offset timestamp
admin/crates/workers/src/forward/progress.rs: worker
admin/crates/client/src/contexts.rs: current contexts
admin/crates/client/src/contexts.rs: bootstrap admin command_config
broker/src/cli/backup.rs: generation first_point last_point complete_points partial_until bytes problem
broker/src/cli/wal/dump.rs: segment position kind base_offset last_offset bytes records codec leader_epoch producer_id producer_epoch base_sequence max_timestamp entries?
broker/src/cli/wal/dump.rs: offset due? action? timestamp? key? value? headers? key_base64? value_base64?
broker/src/cli/wal/verify.rs: partition ok segments frames held_records bytes next_offset damage
libs/output/src/dead_letter.rs: group source_topic source_partition source_offset tries reason
libs/output/src/record.rs: key value headers key_base64? value_base64? headers_base64?
libs/output/src/timer_line.rs: schedule_key? due? deadline? repeat? zone? delivered? paused? ended? set_aside? ..content created? topic_id partition_count partition schedule_id
";

/// The folders with the output of `chronosctl` and `chronosdb`.
const FOLDERS: [&str; 6] = [
    "admin/src",
    "admin/crates/client/src",
    "admin/crates/load-generator/src",
    "admin/crates/workers/src",
    "broker/src/cli",
    "libs/output/src",
];

/// Adds a line for each struct of a folder's sources: its file and its keys.
fn collect(root: &Path, folder: &str, found: &mut Vec<String>) {
    for entry in fs::read_dir(root.join(folder)).unwrap() {
        let entry = entry.unwrap();
        let path = format!("{folder}/{}", entry.file_name().to_string_lossy());
        if entry.path().is_dir() {
            collect(root, &path, found);
        } else {
            let source = fs::read_to_string(entry.path()).unwrap();
            let structs = keys(&source).into_iter();
            found.extend(structs.map(|keys| format!("{path}: {keys}")));
        }
    }
}

/// Returns the keys of each struct that derives `Serialize`. Relies on the line breaks and the indentation of rustfmt.
fn keys(source: &str) -> Vec<String> {
    let mut found = Vec::new();
    let mut lines = source.lines();
    while let Some(line) = lines.next() {
        let derive = line.trim_start();
        if !derive.starts_with("#[derive(") || !derive.contains("Serialize") {
            continue;
        }
        let indent = &line[..line.len() - derive.len()];
        let end = format!("{indent}}}");
        let (mut keys, mut attributes) = (Vec::new(), String::new());
        for line in lines.by_ref().take_while(|line| *line != end) {
            let field = line.strip_prefix(indent);
            let Some(text) = field.and_then(|line| line.strip_prefix("    ")) else {
                continue;
            };
            if text.starts_with(['#', ' ', ')']) {
                attributes.push_str(text);
            } else if let Some((name, _)) = text.split_once(": ").filter(|_| !text.starts_with('/'))
            {
                keys.extend(key(name, &std::mem::take(&mut attributes)));
            }
        }
        if !keys.is_empty() {
            found.push(keys.join(" "));
        }
    }
    found
}

/// Returns the key of a field, as [`KEYS`] shows it; `None` if the field is not printed.
fn key(field: &str, attributes: &str) -> Option<String> {
    // Removes `pub(super)` and `r#`.
    let name = field.rsplit([' ', '#']).next()?;
    let renamed = attributes.split_once("rename = \"");
    let renamed = renamed.and_then(|(_, name)| name.split('"').next());
    if attributes.contains("serde(skip)") {
        None
    } else if attributes.contains("serde(flatten)") {
        Some(format!("..{name}"))
    } else if attributes.contains("skip_serializing_if") {
        Some(format!("{}?", renamed.unwrap_or(name)))
    } else {
        Some(renamed.unwrap_or(name).to_owned())
    }
}

#[test]
fn keys_of_the_output_do_not_change() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let mut found = Vec::new();
    for folder in FOLDERS {
        collect(&root, folder, &mut found);
    }
    let expected: Vec<&str> = KEYS.trim().lines().collect();
    let is_new = |line: &&String| !expected.contains(&line.as_str());
    let new: Vec<&String> = found.iter().filter(is_new).collect();
    let is_gone = |line: &&&str| !found.iter().any(|found| found == **line);
    let gone: Vec<&&str> = expected.iter().filter(is_gone).collect();
    assert!(
        new.is_empty() && gone.is_empty(),
        "scripts read these keys\nin the table only: {gone:#?}\nin the code only: {new:#?}"
    );
}
