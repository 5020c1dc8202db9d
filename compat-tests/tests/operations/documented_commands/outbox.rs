//! Runs the page on the outbox table: sets up `PostgreSQL`, Kafka Connect and Debezium as it says, and checks what a consumer reads.

use std::{
    fs::{self, File},
    net::TcpListener,
    os::unix::{fs::chown, process::CommandExt},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::Duration,
};

use compat_tests::tool;
use tempfile::TempDir;

use super::{Shell, check_examples, page};

/// `PostgreSQL` refuses to run as root.
const NOBODY: u32 = 65_534;

/// A process that is killed when it is dropped.
struct Running(Child);

impl Running {
    fn start(command: &mut Command, log: &Path) -> Self {
        let log = File::create(log).unwrap();
        let command = command
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap());
        Self(command.stderr(log).spawn().unwrap())
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // The process may have ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Finds the programs of Debian's package, which are not on the `PATH`.
fn postgres_programs() -> Option<PathBuf> {
    let releases = fs::read_dir("/usr/lib/postgresql").ok()?.flatten();
    let programs = releases.map(|release| release.path().join("bin"));
    programs.filter(|path| path.join("initdb").exists()).max()
}

/// A database server in a folder of its own.
struct Database {
    // Dropped first: the server must stop before its folder is deleted.
    _server: Running,
    _folder: TempDir,
    programs: PathBuf,
    port: String,
}

impl Database {
    fn start(programs: PathBuf) -> Self {
        let folder = TempDir::new().unwrap();
        let as_user = |program: &str| {
            let mut command = Command::new(programs.join(program));
            command.current_dir(folder.path());
            if tool::is_root() {
                command.uid(NOBODY).gid(NOBODY);
            }
            command
        };
        if tool::is_root() {
            chown(folder.path(), Some(NOBODY), Some(NOBODY)).unwrap();
        }
        let data = folder.path().join("data");
        let mut make = as_user("initdb");
        make.args(["--auth=trust", "--username=postgres", "--no-sync", "-D"]);
        tool::run(make.arg(&data)).unwrap();
        // PostgreSQL does not report the port that it gets for port 0.
        let free = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = free.local_addr().unwrap().port().to_string();
        drop(free);
        let mut serve = as_user("postgres");
        serve.arg("-D").arg(&data).args(["-p", &port, "-k", ""]);
        serve.args(["-c", "wal_level=logical", "-c", "fsync=off"]);
        let log = folder.path().join("postgres.log");
        Self {
            _server: Running::start(&mut serve, &log),
            _folder: folder,
            programs,
            port,
        }
    }

    fn query(&self, sql: &str) -> anyhow::Result<String> {
        let mut psql = Command::new(self.programs.join("psql"));
        psql.args(["-h", "127.0.0.1", "-p", &self.port, "-U", "postgres"]);
        psql.args(["-X", "-A", "-t", "-v", "ON_ERROR_STOP=1", "-c", sql]);
        tool::run(&mut psql)
    }
}

/// Returns the code blocks of a page in one language.
fn blocks(page: &str, language: &str) -> Vec<String> {
    let opens = format!("```{language}\n");
    let blocks = page.split(&opens).skip(1);
    let texts = blocks.map(|rest| rest.split("```").next().unwrap_or_default().to_owned());
    texts.collect()
}

/// Starts Kafka Connect with one connector, as `connect-standalone.sh` does.
fn connect(shell: &Shell, database: &Database, jars: &Path, connector: &str) -> Running {
    let folder = shell.broker.scratch();
    let worker = format!(
        "bootstrap.servers={}\nlisteners=http://127.0.0.1:0\noffset.storage.file.filename={}\n\
         key.converter=org.apache.kafka.connect.storage.StringConverter\n\
         value.converter=org.apache.kafka.connect.storage.StringConverter\n",
        shell.broker.kafka,
        folder.join("offsets").display()
    );
    let port = format!("database.port={}\n", database.port);
    fs::write(folder.join("worker.properties"), worker).unwrap();
    let connector = connector.replace("database.port=5432\n", &port);
    fs::write(folder.join("outbox.properties"), connector).unwrap();
    let mut java = Command::new("java");
    java.args(["-Xmx256m", "-XX:TieredStopAtLevel=1", "-cp"])
        .arg(format!("{}/*", jars.display()))
        .arg("org.apache.kafka.connect.cli.ConnectStandalone")
        .args(["worker.properties", "outbox.properties"])
        .current_dir(folder);
    Running::start(&mut java, &folder.join("connect.log"))
}

#[tokio::test]
async fn a_row_of_an_outbox_table_becomes_a_held_record() {
    let installed = tool::clients("outbox/deps").ok().zip(postgres_programs());
    let Some((jars, programs)) = installed else {
        assert!(
            std::env::var_os("CI").is_none(),
            "PostgreSQL or Debezium is missing"
        );
        println!("skipped: there is no PostgreSQL, or no Debezium");
        return;
    };
    let page = page("docs/clients/outbox.md");
    let shell = Shell::start();
    let database = Database::start(programs);
    let patience = Duration::from_mins(1);
    let answers = || database.query("SELECT 1");
    tool::eventually(patience, answers).await.unwrap();
    let [table, rows] = blocks(&page, "sql").try_into().unwrap();
    let [connector] = blocks(&page, "properties").try_into().unwrap();
    database.query(&table).unwrap();
    let _connect = connect(&shell, &database, &jars, &connector);
    // Debezium reads changes only from the creation of its replication slot on.
    let streams = "SELECT 1 / count(*) FROM pg_replication_slots WHERE active";
    tool::eventually(patience, || database.query(streams))
        .await
        .unwrap();
    database.query(&rows).unwrap();
    // The connector creates the topic with the first record.
    let exists = || tool::run(&mut shell.command("chronosctl topic describe mails"));
    tool::eventually(patience, exists).await.unwrap();
    check_examples(&shell, &page);
}
