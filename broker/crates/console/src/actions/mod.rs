//! Actions: everything that changes something. All have the same steps.
//!
//! ```text
//! form ──▶ review: what it touches, and its command ──▶ confirm ──▶ the page with the outcome
//! ```
//! An action without a form begins with its review. Only a confirmation changes anything, and it plans the action again first.

mod groups;
mod held;
mod jobs;
mod new_time;
mod plan;
mod produce;
mod redrive;
mod reviewed;
mod schedules;
mod settings;
mod topics;
mod undo;

use axum::{http::StatusCode, response::Response};
use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD};
use futures::{FutureExt, future::BoxFuture};
use maud::{Markup, html};

use self::plan::{Done, Plan};
use self::schedules::Change;
pub use self::{
    held::{CANCELS_MAX, MOVES_MAX},
    produce::EDITED_BYTES_MAX,
    redrive::LETTERS_MAX,
};
use crate::{
    Error, Link, Outcomes, Page, Params, Result, Section, Visit, link::own_link, outcomes::Outcome,
    view::parts,
};

type Planner = for<'a> fn(&'a Visit) -> BoxFuture<'a, Result<Plan>>;

/// An action.
pub(crate) struct Action {
    section: Section,
    title: &'static str,
    /// Returns the fields of the form.
    form: Option<fn(&Visit) -> Markup>,
    plan: Planner,
}

/// Returns the action at an address. [`crate::Permissions`] has the calls of each.
pub(crate) fn find(address: &Link) -> Option<Action> {
    macro_rules! actions {
        ($($path:literal $(if $guard:expr)? => $section:ident, $title:literal, $form:expr, $plan:path $(, $change:expr)?;)*) => {
            match address.path() {
                $($path $(if $guard)? => Some(Action { section: Section::$section, title: $title, form: $form, plan: |visit| $plan(visit $(, $change)?).boxed() }),)*
                _ => None,
            }
        };
    }
    actions! {
        "produce" if produce::is_edit(&address.params) => Schedules, "Edit a schedule", Some(produce::form), produce::plan;
        "produce" if address.params.has("repeat") => Schedules, "Create a schedule", Some(produce::form), produce::plan;
        "produce" => Topics, "Produce a record", Some(produce::form), produce::plan;
        "cancel" => Held, "Cancel held records", None, held::cancel;
        "move" => Held, "Reschedule held records", Some(held::move_form), held::move_to;
        "deliver" => Held, "Deliver held records now", None, held::deliver;
        "pause" => Schedules, "Pause a schedule", None, schedules::change, Change::Pause;
        "resume" => Schedules, "Resume a schedule", None, schedules::change, Change::Resume;
        "trigger" => Schedules, "Trigger a schedule", None, schedules::change, Change::Trigger;
        "cancel-schedule" => Schedules, "Cancel a schedule", None, schedules::change, Change::Cancel;
        "create-topic" => Topics, "Create a topic", Some(topics::create_form), topics::create;
        "delete-topic" => Topics, "Delete a topic", None, topics::delete;
        "change-setting" => Topics, "Change a setting", Some(settings::form), settings::change;
        "move-partition" => Cluster, "Move a partition", Some(topics::move_form), topics::move_partition;
        "reset-offsets" => Groups, "Reset offsets", Some(groups::reset_form), groups::reset;
        "delete-group" => Groups, "Delete a group", None, groups::delete;
        "pause-group" => Groups, "Pause a group", None, groups::set_paused, true;
        "resume-group" => Groups, "Resume a group", None, groups::set_paused, false;
        "redrive" => Groups, "Redrive dead letters", None, redrive::plan;
        "replay" => Jobs, "Start a replay", Some(jobs::replay_form), jobs::replay;
        "replay-job" => Jobs, "Change a replay job", None, jobs::change_replay;
        "forward-job" => Jobs, "Change a forward or pull job", None, jobs::change_forward;
        "undo" => Held, "Undo a cancel", None, undo::plan;
        "undo-cancels" => Held, "Undo cancels", Some(undo::form), undo::plan;
        "retry" => Groups, "Try a record now", None, groups::retry;
        "back-up" => Backups, "Back up now", None, jobs::back_up;
    }
}

/// The response to one step of an action.
pub(crate) enum Step {
    Show(Box<Page>),
    /// The action has succeeded.
    Done(Response),
}

impl Action {
    pub(crate) async fn respond(
        &self,
        outcomes: &Outcomes,
        visit: &mut Visit,
        is_post: bool,
    ) -> Result<Step> {
        if visit.is_read_only {
            return Err(Error::new(
                StatusCode::FORBIDDEN,
                "this console is read-only (console.read.only); use chronosctl",
            ));
        }
        if !is_post {
            produce::fill_from_source(visit).await?;
        }
        let step = if is_post {
            visit.params.word("step")
        } else {
            String::new()
        };
        // A review passes all values on in one field, because a browser changes line breaks and bytes in a field of their own.
        let unpack = |name| {
            Params::parse(
                &BASE64_URL_SAFE_NO_PAD
                    .decode(visit.params.bytes(name))
                    .unwrap_or_default(),
            )
        };
        let (token, values, pinned) = (
            visit.params.word("token"),
            unpack("values"),
            unpack("pinned"),
        );
        if matches!(step.as_str(), "confirm" | "edit") {
            visit.params = values;
        }
        // Only a confirmation names a selection.
        if visit.params.has(reviewed::SELECTION) {
            visit.params.set(reviewed::SELECTION, "");
        }
        let result = match (step.as_str(), self.form) {
            ("confirm", _) => self
                .confirm(outcomes, visit, &token, pinned)
                .await
                .map(Step::Done),
            ("review", _) | (_, None) => self
                .review(outcomes, visit)
                .await
                .map(|page| Step::Show(page.into())),
            (_, Some(form)) => Ok(Step::Show(self.form(visit, form, None).into())),
        };
        match (result, self.form) {
            (Err(error), Some(form)) => Ok(Step::Show(
                self.form(visit, form, Some(&error))
                    .with_status(error.status)
                    .into(),
            )),
            (result, _) => result,
        }
    }

    fn form(&self, visit: &Visit, fields: fn(&Visit) -> Markup, error: Option<&Error>) -> Page {
        let body = html! {
            form.card.stack.action method="post" action=(visit.link) {
                @if let Some(error) = error { (parts::error(error)) }
                (fields(visit))
                div.buttons {
                    button.button.primary name="step" value="review" { "Review" }
                    a.button href=(back(visit)) { "Back" }
                }
            }
        };
        Page::new(self.section, self.title, body)
    }

    async fn review(&self, outcomes: &Outcomes, visit: &Visit) -> Result<Page> {
        if visit.params.are_too_many() {
            return Err(Error::invalid("the address has too many parameters"));
        }
        let id = topic_id(visit).await;
        let mut plan = (self.plan)(visit).await?;
        if let Some(id) = id {
            plan = plan.pin("topic-id", id);
        }
        let pack = |params: &Params| BASE64_URL_SAFE_NO_PAD.encode(params.to_string());
        let body = html! {
            form.card.stack.action method="post" action=(visit.link) {
                div.summary { (plan.summary) }
                div { p.muted { "The same in a terminal, where " code { "CHRONOS_BOOTSTRAP" } " or the current context names this cluster:" } (parts::command(&plan.command)) }
                input type="hidden" name="values" value=(pack(&visit.params));
                input type="hidden" name="pinned" value=(pack(&plan.pinned));
                input type="hidden" name="token" value=(outcomes.token());
                div.buttons {
                    button.button.primary.danger[plan.is_destructive] name="step" value="confirm" { (plan.button) }
                    @if self.form.is_some() { button.button name="step" value="edit" { "Edit" } }
                    a.button href=(back(visit)) { "Back" }
                }
            }
        };
        Ok(Page::new(self.section, self.title, body))
    }

    /// Runs the action, and leads to the page of its outcome.
    async fn confirm(
        &self,
        outcomes: &Outcomes,
        visit: &Visit,
        token: &str,
        pinned: Params,
    ) -> Result<Response> {
        let token = outcomes.parse(token)?;
        let (mut visit, plan) = (visit.clone(), self.plan);
        visit.params.merge(pinned);
        let run = async move {
            let Plan { command, run, .. } = plan(&visit).await?;
            let reviewed = visit.params.word("topic-id");
            if !reviewed.is_empty() && topic_id(&visit).await.is_some_and(|id| id != reviewed) {
                return Err(Error::invalid(
                    "the topic was deleted and created again since the review; review the action again",
                ));
            }
            let Done {
                message,
                page,
                undo,
                is_partial,
            } = run.await.map_err(with_unknown_result)?;
            Ok(Outcome {
                message,
                command,
                undo,
                is_partial,
                page: page.unwrap_or_else(|| back(&visit)),
            })
        };
        let outcome = outcomes.run_once(token, run.boxed())?.await?;
        Ok(outcome.redirect(token.id))
    }
}

/// Returns the id of the topic that the parameter `topic` names, if it exists.
async fn topic_id(visit: &Visit) -> Option<String> {
    let topic = visit.params.required("topic").ok()?;
    Some(visit.topic(&topic).await.ok()?.topic_id)
}

/// Warns if a call has failed in a way that leaves its effect unknown.
fn with_unknown_result(error: Error) -> Error {
    if error.status != StatusCode::SERVICE_UNAVAILABLE {
        return error;
    }
    let why = format!(
        "the action may have happened, so look before you repeat it. The node says: {}",
        error.message
    );
    Error::new(error.status, why)
}

/// Returns the page from which the user came.
fn back(visit: &Visit) -> Link {
    own_link(&visit.params.word("back"))
}
