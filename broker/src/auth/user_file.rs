//! `chronosdb user add`: leaves a user in the data folder for the next start. A node of a cluster cannot change the metadata alone.
//!
//! ```text
//! new-users.json    [{"name": …, "credentials": {mechanism: {iterations, salt, stored_key, server_key}}, "is_super": …}]
//! ```

use std::{
    fs,
    io::{self, IsTerminal, Read},
    os::unix::fs::{MetadataExt, PermissionsExt, chown},
    path::Path,
};

use anyhow::{Context, bail, ensure};
use metadata::NewUser;
use settings::Config;
use storage::{checkpoint, disk::RealDisk};

const FILE: &str = "new-users.json";
/// The longest password, in bytes.
const PASSWORD_BYTES_MAX: usize = 4096;

/// Asks for the password of a user, and stores the user for the next start.
pub fn add(config: &Config, name: &str, is_super: bool) -> anyhow::Result<()> {
    ensure!(!name.trim().is_empty(), "the name of the user is empty");
    let folder = config.data_dir.join(config.node_id.to_string());
    let Ok(owner) = fs::metadata(&folder) else {
        bail!(
            "there is no data folder {}; give the --data-dir and the settings of the node. A new node gets its first user from CHRONOS_BOOTSTRAP_USER",
            folder.display()
        );
    };
    let password = if io::stdin().is_terminal() {
        password_of(rpassword::prompt_password(format!("password of {name}: "))?.as_bytes())
    } else {
        password_of(io::stdin())
    };
    let password = password.context("cannot read the password from the standard input")?;
    let mut users = read(&folder)?;
    users.retain(|user| user.name != name);
    users.push(NewUser::with_password(name, &password, is_super));
    let path = folder.join(FILE);
    let write = || {
        checkpoint::replace(&RealDisk, &path, &serde_json::to_vec(&users)?)?;
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600))?;
        // The operator may be root, and the node runs as another user.
        chown(&path, Some(owner.uid()), None)
    };
    write().with_context(|| format!("cannot write {}", path.display()))?;
    output::text(&format!(
        "the user {name} can log in after the next start of node {}",
        config.node_id
    ));
    Ok(())
}

/// Returns the password in a file or a pipe: its only line, without a byte order mark.
pub(super) fn password_of(input: impl Read) -> anyhow::Result<String> {
    let text = io::read_to_string(input.take(PASSWORD_BYTES_MAX as u64 + 1))?;
    let password = text
        .trim_start_matches('\u{feff}')
        .trim_end_matches(['\r', '\n']);
    ensure!(!password.is_empty(), "the password is empty");
    ensure!(
        text.len() <= PASSWORD_BYTES_MAX,
        "the password has more than {PASSWORD_BYTES_MAX} bytes"
    );
    ensure!(
        !password.contains(['\n', '\0']),
        "the password must be one line of UTF-8"
    );
    Ok(password.into())
}

/// Returns the users that wait in the folder of a node.
pub(super) fn read(folder: &Path) -> anyhow::Result<Vec<NewUser>> {
    let path = folder.join(FILE);
    let users = match fs::read(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        bytes => bytes.and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)),
    };
    users.with_context(|| {
        format!(
            "cannot read {}; remove it, and run chronosdb user add again",
            path.display()
        )
    })
}

/// Removes the users that wait. The folder is synced: a file that returns after a power loss would undo later changes of the users.
pub(super) fn remove(folder: &Path) -> io::Result<()> {
    fs::remove_file(folder.join(FILE))?;
    fs::File::open(folder)?.sync_all()
}
