//! The password of a login. It follows its file, so that a worker need not start again after a change.

use std::{
    path::PathBuf,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use security::secret::Secret;
use tokio::time::Instant;

use super::{File, Login};

/// Each call of gRPC is a login, so the file is not read for each.
const VALID_FOR: Duration = Duration::from_secs(1);

/// A password. All clones share the last value that was read.
#[derive(Clone, Debug)]
pub struct Password {
    /// The file of `--command-config`.
    path: PathBuf,
    user: String,
    last: Arc<Mutex<(Secret, Instant)>>,
}

impl Password {
    pub(super) fn new(path: PathBuf, user: String, password: Secret) -> Self {
        Self {
            path,
            user,
            last: Arc::new(Mutex::new((password, Instant::now()))),
        }
    }

    /// Returns the password that the file has now. While it has none for the user, for example during a change, returns the last one.
    pub fn current(&self) -> Secret {
        let (password, read_at) = &mut *self.last.lock().unwrap_or_else(PoisonError::into_inner);
        if read_at.elapsed() >= VALID_FOR {
            *read_at = Instant::now();
            if let Some(new) = self.read() {
                *password = new;
            }
        }
        password.clone()
    }

    fn read(&self) -> Option<Secret> {
        // A pipe can be read only once.
        let mut file = self.path.is_file().then(|| File::read(&self.path))?.ok()?;
        match Login::take(&mut file).ok()? {
            Login::Password { user, password, .. } if user == self.user => Some(password.current()),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_password_follows_its_file_and_outlasts_an_empty_one() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let password = Password::new(file.path().into(), "app".into(), Secret::new("old"));
        let login = |user| format!("sasl.mechanism=PLAIN\nsasl.username={user}\nsasl.password=new");
        for (content, expected) in [
            (String::new(), "old"),
            (login("other"), "old"),
            (login("app"), "new"),
        ] {
            std::fs::write(file.path(), content).unwrap();
            tokio::time::advance(VALID_FOR).await;
            assert_eq!(password.current().expose(), expected);
        }
    }
}
