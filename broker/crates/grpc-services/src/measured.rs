//! Measures calls: the time until the response begins, and the status.

use std::{
    collections::HashSet,
    sync::Arc,
    task::{Context, Poll},
    time::{Duration, Instant},
};

use futures::future::BoxFuture;
use http_body_util::BodyExt;
use telemetry::RpcMetrics;
use tonic::{
    Code, Status,
    codegen::{Service, http},
};

use super::data::Body;

/// The label of all calls to unknown methods, since clients can send any name.
const UNKNOWN: &str = "_unknown";

/// A layer that makes a [`Measured`] of a service.
#[derive(Clone, Debug)]
pub(super) struct Measure {
    metrics: RpcMetrics,
    methods: Arc<HashSet<String>>,
}

impl Measure {
    /// Makes the layer. `methods` are the known methods, as `Service/Method`. Each has its own label.
    pub(super) fn new(metrics: RpcMetrics, methods: HashSet<String>) -> Self {
        Self {
            metrics,
            methods: Arc::new(methods),
        }
    }
}

impl<S> tower::Layer<S> for Measure {
    type Service = Measured<S>;

    fn layer(&self, inner: S) -> Measured<S> {
        Measured {
            inner,
            measure: self.clone(),
        }
    }
}

/// A service whose calls are measured.
#[derive(Clone, Debug)]
pub(super) struct Measured<S> {
    inner: S,
    measure: Measure,
}

impl<S, A> Service<http::Request<A>> for Measured<S>
where
    S: Service<http::Request<A>, Response = http::Response<Body>>,
    S::Future: Send + 'static,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = BoxFuture<'static, Result<S::Response, S::Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: http::Request<A>) -> Self::Future {
        #[expect(clippy::disallowed_methods, reason = "a measurement")]
        let started = Instant::now();
        let path = request.uri().path();
        let method = path.rsplit_once('.').map_or("", |(_, method)| method);
        let method = self.measure.methods.get(method);
        let method = method.map_or(UNKNOWN, String::as_str).to_owned();
        let mut call = Call {
            metrics: self.measure.metrics.clone(),
            method,
            started,
            took: None,
            code: Code::Cancelled,
        };
        let answer = self.inner.call(request);
        Box::pin(async move {
            let answer = answer.await?;
            call.took = Some(call.started.elapsed());
            // The status is in the headers if the response has no message, and otherwise in the trailers.
            if let Some(status) = Status::from_header_map(answer.headers()) {
                call.ended(&status);
                return Ok(answer);
            }
            let mut call = Some(call);
            let (head, body) = answer.into_parts();
            let body = body.inspect_frame(move |frame| {
                let trailers = frame.trailers_ref();
                if let Some(status) = trailers.and_then(Status::from_header_map)
                    && let Some(call) = call.take()
                {
                    call.ended(&status);
                }
            });
            Ok(http::Response::from_parts(head, body.boxed_unsync()))
        })
    }
}

/// A running call. It is reported when it is dropped, which is at its end, or earlier if the client went away.
struct Call {
    metrics: RpcMetrics,
    method: String,
    started: Instant,
    /// Time until the response began.
    took: Option<Duration>,
    code: Code,
}

impl Call {
    fn ended(mut self, status: &Status) {
        self.code = status.code();
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        let code = format!("{:?}", self.code);
        let took = self.took.unwrap_or_else(|| self.started.elapsed());
        tracing::debug!(method = self.method, code, ?took, "call ended");
        self.metrics.done(&self.method, &code, took);
    }
}
