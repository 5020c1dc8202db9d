//! Notes the panics of tasks and threads that outlive a request. The node is not ready after one, since nothing starts such a task again.
//!
//! The list belongs to the process, as the panic hook does.

use parking_lot::Mutex;

static FAILED: Mutex<Vec<&'static str>> = Mutex::new(Vec::new());

/// Adds its task to the [`failed`] ones if a panic drops it.
#[derive(Debug)]
#[must_use = "keep it in a variable until the task ends"]
pub struct Watched(&'static str);

/// Watches the calling task until the result is dropped. `name` says what the task does: "delivering held records".
pub fn watch(name: &'static str) -> Watched {
    Watched(name)
}

/// Returns a future that runs `task`, and watches it.
pub async fn watched<T>(name: &'static str, task: impl Future<Output = T>) -> T {
    let _watched = watch(name);
    task.await
}

/// Returns the names of the tasks that have panicked.
pub fn failed() -> Vec<&'static str> {
    FAILED.lock().clone()
}

impl Drop for Watched {
    fn drop(&mut self) {
        if std::thread::panicking() {
            tracing::error!(task = self.0, "a background task failed; restart the node");
            let mut failed = FAILED.lock();
            if !failed.contains(&self.0) {
                failed.push(self.0);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_task_that_panics_has_failed() {
        tokio::spawn(watched("ending", async {})).await.unwrap();
        let aborted = tokio::spawn(watched("waiting", std::future::pending::<()>()));
        tokio::task::yield_now().await;
        aborted.abort();
        assert!(aborted.await.unwrap_err().is_cancelled());
        for _ in 0..2 {
            let panics = watched("panicking", async {
                tokio::task::yield_now().await;
                panic!("on purpose")
            });
            assert!(tokio::spawn(panics).await.unwrap_err().is_panic());
        }
        let mut failed = failed();
        failed.retain(|name| ["ending", "waiting", "panicking"].contains(name));
        assert_eq!(failed, ["panicking"]);
    }
}
