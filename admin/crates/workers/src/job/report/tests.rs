//! Reports to a node that has one job.

use std::sync::Mutex;

use admin_client::grpc::Authorization;
use proto::admin::v1::forward_service_server::{ForwardService, ForwardServiceServer};
use tokio::{net::TcpListener, task::JoinHandle};
use tonic::{
    Code, Request, Response, Status as GrpcStatus,
    transport::{Endpoint, Server, server::TcpIncoming},
};
use tonic_types::ErrorDetails;

use super::*;

const TIMEOUT: Duration = Duration::from_secs(10);

/// A node. It answers reports with its job, or with an error of this reason.
#[derive(Clone, Debug, Default)]
struct Node(Arc<Mutex<Known>>);

#[derive(Debug, Default)]
struct Known {
    job: pb::ForwardJob,
    reason: Option<&'static str>,
    reports: Vec<pb::ReportForwardProgressRequest>,
}

/// Implements the methods that a worker does not call.
macro_rules! not_called {
    ($($method:ident $request:ident $response:ident)*) => {
        impl ForwardService for Node {
            $(async fn $method(
                &self,
                _: Request<pb::$request>,
            ) -> Result<Response<pb::$response>, GrpcStatus> {
                Err(GrpcStatus::unimplemented(""))
            })*

            async fn report_forward_progress(
                &self,
                request: Request<pb::ReportForwardProgressRequest>,
            ) -> Result<Response<pb::ReportForwardProgressResponse>, GrpcStatus> {
                let mut known = self.0.lock().unwrap();
                known.reports.push(request.into_inner());
                if let Some(reason) = known.reason {
                    let details = ErrorDetails::with_error_info(reason, "chronos", []);
                    let code = if reason == "LOGIN_FAILED" { Code::Unauthenticated } else { Code::NotFound };
                    return Err(GrpcStatus::with_error_details(code, "no", details));
                }
                let job = Some(known.job.clone());
                Ok(Response::new(pb::ReportForwardProgressResponse { job }))
            }
        }
    };
}

not_called! {
    create_forward_job CreateForwardJobRequest CreateForwardJobResponse
    get_forward_job GetForwardJobRequest GetForwardJobResponse
    list_forward_jobs ListForwardJobsRequest ListForwardJobsResponse
    pause_forward_job PauseForwardJobRequest PauseForwardJobResponse
    resume_forward_job ResumeForwardJobRequest ResumeForwardJobResponse
    seek_forward_job SeekForwardJobRequest SeekForwardJobResponse
    redrive_forward_job RedriveForwardJobRequest RedriveForwardJobResponse
    delete_forward_job DeleteForwardJobRequest DeleteForwardJobResponse
}

impl Node {
    async fn start() -> (Self, ForwardServiceClient<Channel>, JoinHandle<()>) {
        let node = Self::default();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = format!("http://{}", listener.local_addr().unwrap());
        let service = ForwardServiceServer::new(node.clone());
        let server = tokio::spawn(async {
            let server = Server::builder().add_service(service);
            let served = server.serve_with_incoming(TcpIncoming::from(listener));
            served.await.unwrap();
        });
        let channel = Endpoint::from_shared(address).unwrap().connect_lazy();
        let channel = Channel::new(channel, Authorization::default());
        (node, ForwardServiceClient::new(channel), server)
    }
}

#[tokio::test]
async fn a_worker_reports_problems_at_once_and_learns_what_to_do() {
    let (node, client, server) = Node::start().await;
    let status = Arc::new(Status::default());
    let job = pb::ForwardJob::default();
    let (mut reporter, mut assignment) = Reporter::new(client, job, Arc::clone(&status));
    node.0
        .lock()
        .unwrap()
        .job
        .set_state(pb::ForwardJobState::Paused);
    let reporting = tokio::spawn(async move { (reporter.run().await, reporter) });
    // There is nothing to report before the target has answered.
    status.set_problem("the target", Some("it is away".into()));
    timeout(TIMEOUT, assignment.changed())
        .await
        .unwrap()
        .unwrap();
    assert!(assignment.borrow().is_paused);
    node.0.lock().unwrap().reason = Some("WORKER_REPLACED");
    let (end, mut reporter) = timeout(TIMEOUT, reporting).await.unwrap().unwrap();
    assert_eq!(end, End::Replaced);
    reporter.end("the password is wrong".into()).await;
    let reports = std::mem::take(&mut node.0.lock().unwrap().reports);
    assert_eq!(reports[0].problem, "it is away");
    assert_eq!(reports.last().unwrap().problem, "the password is wrong");
    server.abort();
}

#[tokio::test]
async fn the_worker_of_a_job_that_is_gone_or_changed_ends() {
    let (node, client, server) = Node::start().await;
    let status = Arc::new(Status::default());
    status.start();
    let job = pb::ForwardJob::default();
    let (mut reporter, _assignment) = Reporter::new(client, job, status);
    node.0.lock().unwrap().job.options = Some(pb::ForwardJobOptions::default());
    let end = timeout(TIMEOUT, reporter.run()).await.unwrap();
    assert_eq!(end, End::Changed);
    node.0.lock().unwrap().reason = Some("JOB_NOT_FOUND");
    let end = timeout(TIMEOUT, reporter.run()).await.unwrap();
    assert_eq!(end, End::Deleted);
    node.0.lock().unwrap().reason = Some("LOGIN_FAILED");
    for _ in 0..REFUSALS_MAX {
        assert_eq!(reporter.report(String::new()).await, None);
    }
    assert_eq!(reporter.report(String::new()).await, Some(End::Refused));
    server.abort();
}
