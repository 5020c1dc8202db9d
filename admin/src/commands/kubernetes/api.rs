//! Calls the API server of Kubernetes with the service account of this pod.

use std::{env, fs, time::Duration};

use anyhow::{Context, ensure};
use serde_json::Value;
use ureq::http::{Method, Request};

const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const TIMEOUT: Duration = Duration::from_secs(10);

fn account_file(name: &str) -> anyhow::Result<String> {
    let text = fs::read_to_string(format!("{ACCOUNT}/{name}"));
    Ok(text
        .with_context(|| {
            format!(
                "cannot read {ACCOUNT}/{name}; this command runs only in pods of the Helm chart"
            )
        })?
        .trim()
        .to_owned())
}

pub(super) fn namespace() -> anyhow::Result<String> {
    account_file("namespace")
}

pub(super) fn get(path: &str) -> anyhow::Result<Value> {
    call(Method::GET, path, None)
}

/// Sends a request. Reads the files of the account each time, because Kubernetes renews them.
pub(super) fn call(method: Method, path: &str, body: Option<&Value>) -> anyhow::Result<Value> {
    let (token, authority) = (account_file("token")?, account_file("ca.crt")?);
    let variable = |name| env::var(name).with_context(|| format!("{name} is not set"));
    let url = format!(
        "https://{}:{}{path}",
        variable("KUBERNETES_SERVICE_HOST")?,
        variable("KUBERNETES_SERVICE_PORT")?
    );
    let config = security::http_client::config(&url, Some(authority.as_bytes()), TIMEOUT);
    let agent = config
        .proxy(None)
        .http_status_as_error(false)
        .build()
        .new_agent();
    let request = Request::builder()
        .method(method)
        .uri(&url)
        .header("authorization", format!("Bearer {token}"))
        .header("content-type", "application/json");
    let sent = match body {
        Some(body) => agent.run(request.body(body.to_string())?),
        None => agent.run(request.body(())?),
    };
    let mut response = sent.with_context(|| format!("cannot call {url}"))?;
    let (status, text) = (response.status(), response.body_mut().read_to_string()?);
    let object: Value = serde_json::from_str(&text)
        .with_context(|| format!("Kubernetes responds with {status}"))?;
    ensure!(
        status.is_success(),
        "Kubernetes refuses: {}",
        object
            .get("message")
            .and_then(Value::as_str)
            .unwrap_or(&text)
    );
    Ok(object)
}
