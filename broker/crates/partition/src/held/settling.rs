//! Decides the steps in which the commands of a committed transaction take effect.

use parking_lot::MutexGuard;
use scheduler::{RunPlaces, StoreError};
use storage::frame::{CancelAction, CancelTarget, CommandsFrame};

use super::{HeldRecords, HeldState, batch_changes::Dropped};

/// Commands that take effect in one unit.
#[derive(Debug)]
pub(crate) struct SettlingStep {
    pub(crate) commands: CommandsFrame,
    pub(crate) dropped: Dropped,
}

impl HeldRecords {
    /// Reads the places of the records that the next `max` commands of a transaction drop, and then locks the held records. Blocks on the disk.
    pub(crate) fn lock_for_step(
        &self,
        producer_id: i64,
        max: usize,
    ) -> (MutexGuard<'_, HeldState>, RunPlaces) {
        let next = self.lock().commands.first(producer_id, max);
        let named = next.entries.iter().filter_map(|(_, command)| command.named);
        let named: Vec<_> = named.map(|(id, due)| (id, Some(due))).collect();
        self.lock_with_places(&named)
    }
}

impl HeldState {
    /// Returns the step for the next `max` commands of a transaction; `None` if all its commands are settled. May read from the disk.
    pub(crate) fn next_step(
        &mut self,
        producer_id: i64,
        max: usize,
        places: &RunPlaces,
    ) -> Result<Option<SettlingStep>, StoreError> {
        let commands = self.commands.first(producer_id, max);
        let mut dropped = Dropped::default();
        for (target, command) in &commands.entries {
            let action = match target {
                CancelTarget::Id(_) => CancelAction::Cancelled,
                CancelTarget::Key(_) => CancelAction::Replaced,
            };
            if let Some((id, due)) = command.named
                && let Some(timer) = self.locate(id, Some(due), places)?
            {
                dropped.add(timer, action);
            }
            // An earlier command must not overtake this one if its transaction commits later.
            for (other, earlier) in self.commands.for_target(target) {
                if earlier.offset < command.offset
                    && let Some((id, _)) = earlier.held_successor()
                    && let Some(timer) = self.transactional.find_of(other, id)
                {
                    dropped.add(*timer, action);
                }
            }
        }
        Ok((!commands.entries.is_empty()).then_some(SettlingStep { commands, dropped }))
    }
}
