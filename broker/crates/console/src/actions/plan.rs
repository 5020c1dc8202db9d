//! The two results of a console action: a [`Plan`] that the user reviews, and [`Done`] after the user has confirmed it.

use futures::{FutureExt, future::BoxFuture};
use maud::Markup;

use crate::{Link, Params, Result, view::numbers::counted};

/// An action that is checked, and has changed nothing yet.
pub(super) struct Plan {
    /// The text of the review page, which names and counts the records, topics or groups that will change.
    pub(super) summary: Markup,
    /// The `chronosctl` command that does the same.
    pub(super) command: String,
    /// The text of the button that confirms.
    pub(super) button: String,
    pub(super) is_destructive: bool,
    /// Parameters that the confirmation gets in addition, so that it does what the review showed.
    pub(super) pinned: Params,
    pub(super) run: BoxFuture<'static, Result<Done>>,
}

impl Plan {
    pub(super) fn new(
        summary: Markup,
        command: impl Into<String>,
        button: &str,
        run: impl Future<Output = Result<Done>> + Send + 'static,
    ) -> Self {
        Self {
            summary,
            command: command.into(),
            button: button.to_owned(),
            is_destructive: false,
            pinned: Params::default(),
            run: run.boxed(),
        }
    }

    pub(super) fn destructive(self, is_destructive: bool) -> Self {
        Self {
            is_destructive,
            ..self
        }
    }

    pub(super) fn pin(mut self, name: &str, value: impl AsRef<[u8]>) -> Self {
        self.pinned.set(name, value);
        self
    }
}

/// The result of an action.
pub(super) struct Done {
    pub(super) message: String,
    /// The page that shows the result; `None` for the page from which the user came.
    pub(super) page: Option<Link>,
    /// The action that undoes this one.
    pub(super) undo: Option<Link>,
    /// Whether some reviewed records are unchanged.
    pub(super) is_partial: bool,
}

impl Done {
    pub(super) fn new(message: impl Into<String>) -> Self {
        Self {
            message: message.into(),
            page: None,
            undo: None,
            is_partial: false,
        }
    }

    /// Returns a sentence for each kind of result that some records have had. Each begins with a space.
    pub(super) fn counts<N: TryInto<i64> + Default + PartialEq>(
        kinds: impl IntoIterator<Item = (&'static str, N)>,
    ) -> String {
        let some = kinds
            .into_iter()
            .filter(|(_, number)| *number != N::default());
        some.map(|(kind, number)| [" ", kind, ": ", &counted(number, "record"), "."].concat())
            .collect()
    }

    /// Adds sentences about records that are unchanged. With any, the result is a warning.
    pub(super) fn except(self, others: &str) -> Self {
        Self {
            message: self.message + others,
            is_partial: !others.is_empty(),
            ..self
        }
    }

    pub(super) fn with_undo(self, undo: Link) -> Self {
        Self {
            undo: Some(undo),
            ..self
        }
    }

    pub(super) fn on(self, page: Link) -> Self {
        Self {
            page: Some(page),
            ..self
        }
    }
}
