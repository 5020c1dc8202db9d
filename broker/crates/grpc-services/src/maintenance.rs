//! `MaintenanceService`: settings, levels of log lines, the support bundle, the version, the clock, the backup.

use std::{collections::HashMap, pin::Pin, sync::Arc, time::Duration};

use data_plane::Broker;
use diagnostics::{
    build,
    support_bundle::{self, CHUNK_BYTES},
};
use futures::{Stream, StreamExt};
use housekeeping::test_clock::{self, ClockError, Reading};
use output::time::ClockStep;
use proto::admin::v1::{self as pb, maintenance_service_server::MaintenanceService};
use telemetry::{LEVELS, Loggers};
use tonic::{Code, Request, Response, Status};

use super::{
    conversions,
    errors::{invalid, not_leader, status},
    settings,
};

/// The longest time for a temporary log level. If an operator forgets to reset it, its log lines could fill a disk.
const STAYS_MAX: Duration = Duration::from_hours(24);

/// The service.
#[derive(Clone, Debug)]
pub(super) struct Service {
    broker: Arc<Broker>,
}

impl Service {
    pub(super) fn new(broker: Arc<Broker>) -> Self {
        Self { broker }
    }

    fn backup(&self) -> Result<pb::Backup, Status> {
        let url = self.broker.backups.url();
        let url = url
            .map_err(|why| status(Code::FailedPrecondition, "BACKUP_OFF", why.to_string()))?
            .to_string();
        let state = self
            .broker
            .backups
            .status()
            .ok_or_else(|| not_leader("the controller is changing; try again"))?;
        Ok(pb::Backup {
            url,
            point_time: state.point.map(|at| conversions::timestamp(at.0)),
            late: state.is_late,
            problem: state.problem.unwrap_or_default(),
            generations: state.generations,
            earlier_generations: state.earlier_generations,
        })
    }

    fn levels(&self) -> Vec<pb::LogLevel> {
        let now_ms = self.broker.clock.wall().0;
        let levels = self.broker.loggers.levels().into_iter();
        let levels = levels.map(|(logger, level, left)| pb::LogLevel {
            logger: logger.to_owned(),
            level,
            expire_time: left.map(|left| {
                let ms = i64::try_from(left.as_millis()).unwrap_or(i64::MAX);
                conversions::timestamp(now_ms.saturating_add(ms))
            }),
        });
        levels.collect()
    }
}

fn stays(expire_after: prost_types::Duration) -> Result<Duration, Status> {
    let stays = Duration::try_from(expire_after).ok();
    let fits = stays.filter(|stays| !stays.is_zero() && *stays <= STAYS_MAX);
    fits.ok_or_else(|| invalid("expire_after", "must be more than 0 and at most 24 hours"))
}

fn to_clock(Reading { now, ahead_ms }: Reading) -> pb::Clock {
    pb::Clock {
        time: Some(conversions::timestamp(now.0)),
        ahead: Some(conversions::duration(ahead_ms)),
    }
}

fn clock_status(error: &ClockError) -> Status {
    let why = error.to_string();
    match error {
        ClockError::NotForTests => status(Code::FailedPrecondition, "NOT_FOR_TESTS", why),
        ClockError::TooFar | ClockError::TooManyOccurrences(_) => invalid("span", why),
        ClockError::InThePast(_) => invalid("time", why),
        ClockError::Undelivered | ClockError::Failed(_) => status(Code::Internal, "STORAGE", why),
    }
}

impl MaintenanceService for Service {
    async fn get_backup(
        &self,
        _: Request<pb::GetBackupRequest>,
    ) -> Result<Response<pb::GetBackupResponse>, Status> {
        Ok(Response::new(pb::GetBackupResponse {
            backup: Some(self.backup()?),
        }))
    }

    async fn create_backup_point(
        &self,
        request: Request<pb::CreateBackupPointRequest>,
    ) -> Result<Response<pb::CreateBackupPointResponse>, Status> {
        // Only a controller with a bucket takes the request.
        self.backup()?;
        let created = self
            .broker
            .backups
            .create_point(request.into_inner().full)
            .await;
        created.map_err(|why| status(Code::FailedPrecondition, "BACKUP_FAILED", why))?;
        Ok(Response::new(pb::CreateBackupPointResponse {
            backup: Some(self.backup()?),
        }))
    }

    async fn get_config(
        &self,
        request: Request<pb::GetConfigRequest>,
    ) -> Result<Response<pb::GetConfigResponse>, Status> {
        let names = request.into_inner().names;
        let mut found = settings::node_settings(&self.broker.config.get());
        if let Some(wrong) = names.iter().find(|n| !found.iter().any(|s| s.name == **n)) {
            let why = format!("there is no setting '{wrong}'");
            return Err(status(Code::NotFound, "SETTING_NOT_FOUND", why));
        }
        found.retain(|setting| names.is_empty() || names.contains(&setting.name));
        found.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(Response::new(pb::GetConfigResponse { settings: found }))
    }

    async fn reload_config(
        &self,
        request: Request<pb::ReloadConfigRequest>,
    ) -> Result<Response<pb::ReloadConfigResponse>, Status> {
        let dry_run = request.into_inner().dry_run;
        let config = self.broker.config.clone();
        let changes = super::run_blocking(move || config.reload(dry_run)).await?;
        let changes = changes.map_err(|error| {
            status(
                Code::FailedPrecondition,
                "INVALID_CONFIG",
                error.to_string(),
            )
        })?;
        let mut failures = HashMap::new();
        if !dry_run {
            self.broker
                .auth
                .listeners
                .reload_certificates(&mut failures)
                .await;
        }
        if let Some((listener, why)) = failures.into_iter().min() {
            let why = format!(
                "the settings are reloaded, but the listener {listener} keeps its old certificate: {why}"
            );
            return Err(status(Code::FailedPrecondition, "INVALID_CONFIG", why));
        }
        let shown = |value: String| (!value.is_empty()).then_some(value);
        let changes = changes.into_iter().map(|change| pb::SettingChange {
            name: change.name.clone(),
            previous_value: shown(change.before),
            value: shown(change.after),
            needs_restart: change.needs_restart,
            overridden: change.overridden,
        });
        let file = self.broker.config.sources().file.as_ref();
        Ok(Response::new(pb::ReloadConfigResponse {
            changes: changes.collect(),
            file: file.map_or_else(String::new, |file| file.display().to_string()),
        }))
    }

    async fn list_log_levels(
        &self,
        _: Request<pb::ListLogLevelsRequest>,
    ) -> Result<Response<pb::ListLogLevelsResponse>, Status> {
        let levels = self.levels();
        Ok(Response::new(pb::ListLogLevelsResponse { levels }))
    }

    async fn set_log_level(
        &self,
        request: Request<pb::SetLogLevelRequest>,
    ) -> Result<Response<pb::SetLogLevelResponse>, Status> {
        let request = request.into_inner();
        let logger = request.logger.as_str();
        if !Loggers::is_one(logger) {
            let why = format!("there is no logger '{logger}'; ListLogLevels lists them");
            return Err(status(Code::NotFound, "LOGGER_NOT_FOUND", why));
        }
        let level = request.level.to_ascii_uppercase();
        if !level.is_empty() && !LEVELS.contains(&level.as_str()) {
            let why = format!("must be one of {}", LEVELS.join(", "));
            return Err(invalid("level", why));
        }
        let level = (!level.is_empty()).then_some(level.as_str());
        let loggers = &self.broker.loggers;
        let set = match request.expire_after {
            Some(after) => loggers.set_for(logger, level, stays(after)?),
            None => loggers.set([(logger, level)].into_iter()),
        };
        set.map_err(|why| invalid("level", why))?;
        let level = self
            .levels()
            .into_iter()
            .find(|level| level.logger == logger);
        Ok(Response::new(pb::SetLogLevelResponse { level }))
    }

    type CreateSupportBundleStream =
        Pin<Box<dyn Stream<Item = Result<pb::CreateSupportBundleResponse, Status>> + Send>>;

    async fn create_support_bundle(
        &self,
        _: Request<pb::CreateSupportBundleRequest>,
    ) -> Result<Response<Self::CreateSupportBundleStream>, Status> {
        let broker = Arc::clone(&self.broker);
        let census = housekeeping::groups::lag::census(&broker).await;
        let packed = super::run_blocking(move || support_bundle::pack(&broker, &census)).await?;
        let packed = packed.map_err(|error| {
            status(
                Code::Internal,
                "STORAGE",
                format!("cannot create the support bundle: {error}"),
            )
        })?;
        let starts = (0..packed.len()).step_by(CHUNK_BYTES);
        let chunks = futures::stream::iter(starts.collect::<Vec<_>>()).map(move |start| {
            let end = packed.len().min(start + CHUNK_BYTES);
            let chunk = packed.slice(start..end);
            Ok(pb::CreateSupportBundleResponse { chunk })
        });
        Ok(Response::new(Box::pin(chunks)))
    }

    async fn get_clock(
        &self,
        _: Request<pb::GetClockRequest>,
    ) -> Result<Response<pb::GetClockResponse>, Status> {
        let clock = Some(to_clock(test_clock::read(&self.broker)));
        Ok(Response::new(pb::GetClockResponse { clock }))
    }

    async fn advance_clock(
        &self,
        request: Request<pb::AdvanceClockRequest>,
    ) -> Result<Response<pb::AdvanceClockResponse>, Status> {
        let request = request.into_inner();
        let time = conversions::optional_wall_ms("time", request.time.as_ref())?;
        let step = match (request.span.map(Duration::try_from), time) {
            (Some(Ok(span)), None) => ClockStep::By(span),
            (None, Some(time)) => ClockStep::To(time),
            _ => {
                return Err(invalid(
                    "span",
                    "must not be negative; set either it or time",
                ));
            }
        };
        let advanced = test_clock::advance(&self.broker, step).await;
        let clock = Some(to_clock(advanced.map_err(|error| clock_status(&error))?));
        Ok(Response::new(pb::AdvanceClockResponse { clock }))
    }

    async fn get_version(
        &self,
        _: Request<pb::GetVersionRequest>,
    ) -> Result<Response<pb::GetVersionResponse>, Status> {
        Ok(Response::new(pb::GetVersionResponse {
            version: build::VERSION.into(),
            commit: build::COMMIT.into(),
            rustc: build::RUSTC.into(),
            profile: build::PROFILE.into(),
            data_format: i32::try_from(storage::data_dir::FORMAT).unwrap_or(0),
            kafka_version: build::KAFKA.into(),
        }))
    }
}
