//! Known bugs that the simulator can switch on, to prove that it finds them. Without the feature `simulator` none of them is compiled.

/// A bug of a replicated log that other systems had.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// The high watermark ignores a proposed ISR that is not answered yet.
    CommitWithoutProposedIsr,
    /// A replica joins the ISR before it has reached the log end at which the leader took over.
    JoinBeforeEpochStart,
    /// A follower believes the high watermark of a response that tells it to truncate.
    HighWatermarkOfDivergingResponse,
    /// A new leader does not record where its epoch begins.
    NoEpochEntryAtTakeover,
    /// A follower reports appended records as synced.
    AckBeforeSync,
    /// A restarted leader continues in its old epoch.
    OldEpochAfterRestart,
    /// If no member of the ISR is alive, the last leader is elected although it is dead.
    ElectDeadLeader,
    /// A request that waits for an offset is completed in a later epoch.
    WaitOutlivesEpoch,
    /// The result of a sync is believed although the log was truncated meanwhile.
    SyncOutlivesTruncation,
    /// A restarted member of the ISR is believed to have all its records.
    LeadWithoutComparison,
    /// A follower takes a push although the one before it is lost.
    PushAfterGap,
    /// A follower takes a push that it has appended already.
    RepeatedPush,
}

impl Mutant {
    /// All mutants.
    pub const ALL: [Self; 12] = [
        Self::CommitWithoutProposedIsr,
        Self::JoinBeforeEpochStart,
        Self::HighWatermarkOfDivergingResponse,
        Self::NoEpochEntryAtTakeover,
        Self::AckBeforeSync,
        Self::OldEpochAfterRestart,
        Self::ElectDeadLeader,
        Self::WaitOutlivesEpoch,
        Self::SyncOutlivesTruncation,
        Self::LeadWithoutComparison,
        Self::PushAfterGap,
        Self::RepeatedPush,
    ];

    /// Returns whether the simulator has switched this bug on for the current thread.
    #[cfg(feature = "simulator")]
    pub fn is_on(self) -> bool {
        switch::ACTIVE.get() == Some(self)
    }

    /// Returns false: only the simulator has mutants.
    #[cfg(not(feature = "simulator"))]
    #[expect(clippy::unused_self, reason = "the simulator's version uses it")]
    pub const fn is_on(self) -> bool {
        false
    }
}

#[cfg(feature = "simulator")]
mod switch {
    use std::cell::Cell;

    use super::Mutant;

    thread_local! {
        pub(super) static ACTIVE: Cell<Option<Mutant>> = const { Cell::new(None) };
    }
}

/// Switches one bug on for the current thread, or all off.
#[cfg(feature = "simulator")]
pub fn switch_to(mutant: Option<Mutant>) {
    switch::ACTIVE.set(mutant);
}
