//! Scans the frames of held records with a step that can fail.

use std::ops::ControlFlow;

use common::units::Offset;
use storage::{
    batch::{BatchHeader, BatchView},
    log::{Log, ReadError},
};

/// Calls `each` with the wanted frames from an offset on, until it fails or breaks. Returns the value of the break. Blocks on the disk.
pub(crate) fn try_scan<B, E: From<ReadError>>(
    log: &Log,
    from: Offset,
    wanted: &dyn Fn(&BatchHeader) -> bool,
    mut each: impl FnMut(&BatchView) -> Result<ControlFlow<B>, E>,
) -> Result<Option<B>, E> {
    let mut result = Ok(None);
    log.scan_special_where(from, wanted, &mut |frame| {
        result = each(&frame).map(ControlFlow::break_value);
        if matches!(result, Ok(None)) {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    })?;
    result
}
