//! Decides what the audit log has of a request.

use bytes::Bytes;
use proto::admin::v1 as pb;

use crate::routing::Call;

/// Returns whether a call of a method that changes something is only a check.
pub(super) fn is_dry_run(call: &Call, method: &str) -> bool {
    macro_rules! flag {
        ($request:ident.$field:ident) => {
            call.decode()
                .is_some_and(|request: pb::$request| request.$field)
        };
    }
    match method {
        "ResetGroupOffsets" => flag!(ResetGroupOffsetsRequest.dry_run),
        "ReloadConfig" => flag!(ReloadConfigRequest.dry_run),
        "BatchCancelScheduledMessages" => flag!(BatchCancelScheduledMessagesRequest.dry_run),
        "CopyScheduledMessages" => flag!(CopyScheduledMessagesRequest.dry_run),
        "TruncatePartition" => flag!(TruncatePartitionRequest.dry_run),
        "ProduceRecord" => flag!(ProduceRecordRequest.dry_run),
        "DeleteGroup" => flag!(DeleteGroupRequest.validate_only),
        "CreateTopic" => flag!(CreateTopicRequest.validate_only),
        "UpdateTopicConfig" => flag!(UpdateTopicConfigRequest.validate_only),
        "AddPartitions" => flag!(AddPartitionsRequest.validate_only),
        "DeleteTopic" => flag!(DeleteTopicRequest.validate_only),
        _ => false,
    }
}

/// Replaces a client's data by its size.
pub(super) fn hide(data: &mut Bytes) {
    *data = format!("({} bytes)", data.len()).into();
}

fn hide_header(header: &mut pb::Header) {
    header.value.iter_mut().for_each(hide);
}

pub(super) fn hide_replay_job(request: &mut pb::CreateReplayJobRequest) {
    request.set_headers.iter_mut().for_each(hide_header);
    if let Some(filter) = &mut request.filter {
        filter.key.iter_mut().for_each(hide);
        filter.header.iter_mut().for_each(hide_header);
        filter.message_id = (filter.message_id.as_ref()).map(|id| format!("({} bytes)", id.len()));
    }
}

pub(super) fn hide_record(request: &mut pb::ProduceRecordRequest) {
    request
        .key
        .iter_mut()
        .chain(&mut request.value)
        .for_each(hide);
    request.headers.iter_mut().for_each(hide_header);
}

fn hide_filter(filter: &mut pb::ScheduleFilter) {
    filter.key.iter_mut().for_each(hide);
    filter.header.iter_mut().for_each(hide_header);
}

pub(super) fn hide_cancels(request: &mut pb::BatchCancelScheduledMessagesRequest) {
    request.filter.iter_mut().for_each(hide_filter);
}

pub(super) fn hide_copies(request: &mut pb::CopyScheduledMessagesRequest) {
    use pb::copy_scheduled_messages_request::Source;

    request.filter.iter_mut().for_each(hide_filter);
    match &mut request.source {
        Some(
            Source::Held(held)
            | Source::Cancelled(pb::CancelledRecords {
                originals: Some(held),
                ..
            }),
        ) => held.records.clear(),
        Some(Source::Imported(file)) => file.records.clear(),
        Some(Source::Cancelled(_)) | None => {}
    }
}

pub(super) fn hide_schedule(request: &mut pb::UpsertScheduleRequest) {
    request
        .key
        .iter_mut()
        .chain(&mut request.value)
        .chain([&mut request.schedule_key])
        .for_each(hide);
    request.headers.iter_mut().for_each(hide_header);
}
