//! Actions: everything that changes something. All have the same steps.
//!
//! ```text
//! form ──▶ review: what it touches, and its command ──▶ confirm ──▶ the page with the outcome
//! ```
//! An action without a form begins with its review. Only a confirmation changes anything, and it plans the action again first.

mod groups;
mod held;
mod jobs;
mod plan;
mod produce;
mod schedules;
mod topics;

use axum::{http::StatusCode, response::Response};
use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD};
use futures::{FutureExt, future::BoxFuture};
use maud::{Markup, html};
use proto::admin::v1 as pb;

use self::plan::{Done, Plan};
use self::schedules::Change;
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

/// Returns the action at a path.
pub(crate) fn find(path: &str) -> Option<Action> {
    macro_rules! action {
        ($section:ident, $title:literal, $form:expr, $plan:path $(, $change:expr)?) => {
            Action {
                section: Section::$section,
                title: $title,
                form: $form,
                plan: |visit| $plan(visit $(, $change)?).boxed(),
            }
        };
    }
    Some(match path {
        "produce" => action!(
            Topics,
            "Produce a record",
            Some(produce::form),
            produce::plan
        ),
        "cancel" => action!(Held, "Cancel held records", None, held::cancel),
        "move" => action!(
            Held,
            "Move held records",
            Some(held::move_form),
            held::move_to
        ),
        "deliver" => action!(Held, "Deliver held records now", None, held::deliver),
        "pause" => action!(
            Schedules,
            "Pause a schedule",
            None,
            schedules::change,
            Change::Pause
        ),
        "resume" => action!(
            Schedules,
            "Resume a schedule",
            None,
            schedules::change,
            Change::Resume
        ),
        "trigger" => action!(
            Schedules,
            "Trigger a schedule",
            None,
            schedules::change,
            Change::Trigger
        ),
        "cancel-schedule" => action!(
            Schedules,
            "Cancel a schedule",
            None,
            schedules::change,
            Change::Cancel
        ),
        "create-topic" => action!(
            Topics,
            "Create a topic",
            Some(topics::create_form),
            topics::create
        ),
        "delete-topic" => action!(Topics, "Delete a topic", None, topics::delete),
        "change-setting" => action!(
            Topics,
            "Change a setting",
            Some(topics::setting_form),
            topics::change_setting
        ),
        "move-partition" => action!(
            Cluster,
            "Move a partition",
            Some(topics::move_form),
            topics::move_partition
        ),
        "reset-offsets" => action!(
            Groups,
            "Reset offsets",
            Some(groups::reset_form),
            groups::reset
        ),
        "delete-group" => action!(Groups, "Delete a group", None, groups::delete),
        "redrive" => action!(Groups, "Redrive dead letters", None, groups::redrive),
        "replay" => action!(
            Jobs,
            "Start a replay",
            Some(jobs::replay_form),
            jobs::replay
        ),
        "replay-job" => action!(Jobs, "Change a replay job", None, jobs::change_replay),
        "forward-job" => action!(
            Jobs,
            "Change a forward or pull job",
            None,
            jobs::change_forward
        ),
        _ => return None,
    })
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
            let Done { message, page } = run.await.map_err(with_unknown_result)?;
            Ok(Outcome {
                message,
                command,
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
    let found = visit
        .api
        .topics()
        .get_topic(pb::GetTopicRequest { topic })
        .await;
    Some(found.ok()?.into_inner().topic?.topic_id)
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
