//! One run of a migration: its schemas, its job, and the verdict.

use std::fmt::{self, Display, Formatter};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};

use peer_replication::stream::TransactionSet;
use serde_json::Value;

use crate::differential::consumer::Consumer;
use crate::differential::contents::Contents;
use crate::differential::replica::{self, REPLICA};
use crate::differential::script::{Event, Options, Script, Step};
use crate::differential::session::{SOURCE, Session, TARGET};
use crate::differential::setting;
use crate::support::broker::Broker;
use crate::support::peers::PeerGroup;
use crate::support::servers::Server;
use crate::support::wait::{Pending, try_until};
use crate::support::{accounts, guard, hostile_settings};

static BROKER: LazyLock<Broker> = LazyLock::new(Broker::shared);

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    Equal,
    /// The job reports that it has caught up, but the target differs.
    Difference(String),
    /// The target is equal, but `peer verify` does not confirm it.
    FalseAlarm(String),
    /// The job was refused, failed, or paused itself.
    Stop {
        code: String,
        text: String,
    },
    Hang(String),
}

impl Verdict {
    /// Failures of the same kind are counted together, and shrinking preserves the kind.
    pub fn failure_kind(&self) -> Option<String> {
        match self {
            Self::Equal => None,
            Self::FalseAlarm(_) => Some("false alarm".to_owned()),
            Self::Difference(text) => Some(format!("silent difference in {}", text.split([' ', ':']).next().unwrap())),
            Self::Stop { code, .. } => Some(format!("stop {code}")),
            Self::Hang(_) => Some("hang".to_owned()),
        }
    }

    fn refusal(output: String) -> Self {
        let json = &output[output.find('{').unwrap_or(0)..];
        let answer = serde_json::Deserializer::from_str(json).into_iter::<Value>().next();
        let error = &answer.and_then(Result::ok).unwrap_or_default()["error"];
        match ["code", "what", "found"].map(|field| error[field].as_str()) {
            [Some(code), Some(what), Some(found)] => Self::Stop {
                code: format!("{code} (refused)"),
                text: format!("{what}: {found}"),
            },
            _ => Self::Stop {
                code: "(refused)".to_owned(),
                text: output,
            },
        }
    }
}

impl Display for Verdict {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Equal => write!(f, "equal"),
            Self::FalseAlarm(text) => write!(f, "FALSE ALARM: {text}"),
            Self::Difference(text) => write!(f, "SILENT DIFFERENCE in {text}"),
            Self::Stop { code, text } => write!(f, "STOP {code}: {text}"),
            Self::Hang(text) => write!(f, "HANG: {text}"),
        }
    }
}

fn endpoint(server: Server, user: &str) -> String {
    accounts::login(server, user) + &format!("host = \"127.0.0.1\"\nport = {}\n", server.port)
}

/// Runs one trial at a time. Each worker has its own peer and meta schema, so that a kill affects no other trial.
pub struct Worker {
    peers: PeerGroup,
    meta_schema: String,
    source: Session,
}

impl Worker {
    pub fn new(number: u64) -> Self {
        let mut peers = PeerGroup::new("differential");
        let level = std::env::var("DIFFERENTIAL_LOG").unwrap_or_else(|_| "warn".to_owned());
        peers.add_with_env("one", "dc1", &[("PEER_LOG", &level)]);
        let mut worker = Self {
            peers,
            meta_schema: format!("meta{number}"),
            source: Session::open(*SOURCE),
        };
        worker.start_neighbor();
        worker
    }

    /// Starts an idle job on the same source. A trial's job leaves that job's binlog dump at each schema change and pause, and
    /// rejoins it afterwards.
    fn start_neighbor(&mut self) {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        let name = format!("n{}x{}", std::process::id(), COUNT.fetch_add(1, Ordering::Relaxed));
        self.source.run(&format!("CREATE DATABASE {name}"));
        self.source.run(&format!("CREATE TABLE {name}.t (id INT PRIMARY KEY)"));
        let text = format!(
            "name = \"{name}\"\n[source]\n{}[sink]\n{}meta_schema = \"{}\"\n[[tables]]\nschema = \"{name}\"\n",
            endpoint(*SOURCE, accounts::SOURCE),
            endpoint(*TARGET, accounts::TARGET),
            self.meta_schema
        );
        let path = guard::folder().join(format!("{name}.toml"));
        std::fs::write(&path, text).unwrap();
        self.peers.any().json(&["submit", path.to_str().unwrap()]).unwrap();
    }

    pub fn begin(&mut self, options: Options) -> Trial<'_> {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        let mut trial = Trial {
            // The broker is shared with other test processes.
            job: format!("d{}x{}", std::process::id(), COUNT.fetch_add(1, Ordering::Relaxed)),
            log_start: self.peers.any().log().len(),
            worker: self,
            writer: Session::open(*SOURCE),
            script: Script {
                options,
                ..Script::default()
            },
            is_latin1: false,
            is_submitted: false,
            is_paused: false,
            ends_with_resync: false,
            failure: None,
        };
        for (_, schema) in trial.schemas(false) {
            trial.writer.run(&format!("CREATE DATABASE {schema}"));
        }
        let settings = trial.expand("USE {a}; SET sql_mode = DEFAULT, time_zone = DEFAULT");
        trial.writer.run(&settings);
        trial
    }

    /// Returns the part of the script that the source accepted, and the verdict.
    pub fn replay(&mut self, script: &Script) -> (Script, Verdict) {
        let mut trial = self.begin(script.options);
        for step in &script.steps {
            match step {
                Step::Job(event) => trial.event(event.clone()),
                Step::Sql(statements) => drop(trial.run_step(statements)),
            }
        }
        trial.finish()
    }
}

pub struct Trial<'a> {
    worker: &'a mut Worker,
    job: String,
    writer: Session,
    /// The events so far, and the statements that the source accepted.
    script: Script,
    log_start: usize,
    is_latin1: bool,
    is_submitted: bool,
    is_paused: bool,
    ends_with_resync: bool,
    /// After a failure, events are only recorded. The statements still run, so that a seed always gives the same script.
    failure: Option<Verdict>,
}

impl Trial<'_> {
    pub fn script(&self) -> &Script {
        &self.script
    }

    /// A second session on the source, which does not see uncommitted changes.
    pub fn reader(&mut self) -> &mut Session {
        &mut self.worker.source
    }

    /// Replaces the placeholders with the names of the schemas on the source.
    pub fn expand(&self, text: &str) -> String {
        let job = &self.job;
        let text = text.replace("{a}", &format!("{job}_a")).replace("{b}", &format!("{job}_b"));
        hostile_settings::with_original_defaults(*SOURCE, text)
    }

    /// Pairs each placeholder with the name of its schema.
    pub fn schemas(&self, on_target: bool) -> Vec<(&'static str, String)> {
        let options = self.script.options;
        let suffix = if on_target && options.renamed { "_dr" } else { "" };
        options
            .schemas()
            .iter()
            .map(|name| (*name, self.expand(name) + suffix))
            .collect()
    }

    /// Runs a statement as a new step. Returns whether the source accepted it.
    pub fn run(&mut self, sql: &str) -> bool {
        let is_accepted = self.execute(sql);
        self.script.steps.extend(is_accepted.then(|| Step::Sql(vec![sql.to_owned()])));
        is_accepted
    }

    /// Runs a statement as a part of the latest step.
    pub fn append(&mut self, sql: &str) -> bool {
        let is_accepted = self.execute(sql);
        if is_accepted && let Some(Step::Sql(statements)) = self.script.steps.last_mut() {
            statements.push(sql.to_owned());
        }
        is_accepted
    }

    /// Runs the statements up to the first that is refused: an online schema change must not swap in a table that it failed to fill.
    fn run_step(&mut self, statements: &[String]) -> bool {
        if !self.run(&statements[0]) {
            return false;
        }
        let is_complete = statements[1..].iter().all(|sql| self.append(sql));
        if !is_complete {
            self.append("ROLLBACK");
            self.append("SET NAMES utf8mb4, foreign_key_checks = 1");
        }
        is_complete
    }

    fn execute(&mut self, sql: &str) -> bool {
        let sql = self.expand(sql);
        let bytes = if self.is_latin1 {
            sql.chars().map(|c| u8::try_from(c).unwrap_or(b'?')).collect()
        } else {
            sql.clone().into_bytes()
        };
        if let Some(charset) = sql.strip_prefix("SET NAMES ") {
            self.is_latin1 = charset.starts_with("latin1");
        }
        match self.writer.try_run(&bytes) {
            Ok(()) => true,
            Err(mysql_async::Error::Server(error)) => {
                if setting("REFUSED", 0) == 1 {
                    println!("refused: {error}: {sql}");
                }
                false
            }
            Err(error) => panic!("{sql}: {error}"),
        }
    }

    pub fn event(&mut self, event: Event) {
        if self.failure.is_none() {
            self.failure = self.perform(&event).err();
        }
        self.script.steps.push(Step::Job(event));
    }

    fn perform(&mut self, event: &Event) -> Result<(), Verdict> {
        if self.is_submitted {
            // A resume must not hide that the job has paused itself.
            self.status()?;
        }
        match event {
            Event::Submit if !self.is_submitted => {
                self.command(&["submit", &self.job_file(), "--allow-missing"])?;
                self.is_submitted = true;
            }
            _ if !self.is_submitted => {}
            Event::Started if !self.is_paused => {
                self.await_status(|status| status["state"] == "copying" || status["state"] == "streaming")?;
            }
            Event::Sync if !self.is_paused => self.await_caught_up()?,
            Event::Pause if !self.is_paused => {
                self.command(&["pause", &self.job])?;
                self.is_paused = true;
            }
            Event::Resume if self.is_paused => {
                self.command(&["resume", &self.job])?;
                self.is_paused = false;
            }
            Event::Kill => self.worker.peers.restart_all(),
            // A resync may be refused, for example if the job has not reached the table's CREATE yet.
            Event::Resync(table) => drop(self.command(&["resync", &self.job, "--table", &self.expand(table), "--yes"])),
            _ => {}
        }
        Ok(())
    }

    fn command(&self, args: &[&str]) -> Result<Value, Verdict> {
        self.worker.peers.any().json(args).map_err(Verdict::refusal)
    }

    fn job_file(&self) -> String {
        let sink = if self.script.options.kafka {
            format!(
                "kind = \"kafka\"\nbrokers = [\"{}\"]\nformat = \"canal-json\"\ncanal.enum_as = \"label\"\n\
                 topic = \"{{prefix}}.rows\"\ntopics.partitions = 1\n",
                BROKER.address()
            )
        } else {
            endpoint(*TARGET, accounts::TARGET) + &format!("meta_schema = \"{}\"\n", self.worker.meta_schema)
        };
        let (job, source) = (&self.job, endpoint(*SOURCE, accounts::SOURCE));
        let mut text =
            format!("name = \"{job}\"\n[source]\n{source}snapshot = {{ chunk_rows = 10, parallel = 1 }}\n[sink]\n{sink}");
        // Only full groups run in parallel, so the trials that rename schemas also use small ones.
        if self.schemas(false) != self.schemas(true) {
            text += "[apply]\ngroup_transactions = 2\n";
        }
        for ((_, from), (_, to)) in self.schemas(false).iter().zip(&self.schemas(true)) {
            text += &format!("[[tables]]\nschema = \"{from}\"\n");
            if from != to {
                text += &format!("to = {{ schema = \"{to}\" }}\n");
            }
        }
        let path = guard::folder().join(format!("{}.toml", self.worker.meta_schema));
        std::fs::write(&path, text).unwrap();
        path.display().to_string()
    }

    /// Fails if the job has stopped by itself.
    fn status(&self) -> Result<Value, Verdict> {
        let status = self.worker.peers.any().status(&self.job).map_err(Verdict::refusal)?;
        match status["failure"]["code"].as_str() {
            None => Ok(status),
            Some(code) => Err(Verdict::Stop {
                code: code.to_owned(),
                text: status["failure"]["text"].as_str().unwrap_or_default().to_owned(),
            }),
        }
    }

    fn await_status(&self, is_wanted: impl Fn(&Value) -> bool) -> Result<(), Verdict> {
        let waited = try_until("the job's status", || match self.status() {
            Ok(status) if !is_wanted(&status) => Err(Pending::job(&status)),
            outcome => Ok(outcome.map(drop)),
        });
        waited.map_err(Verdict::Hang)?
    }

    /// Waits for the same condition as `peer wait`.
    fn await_caught_up(&mut self) -> Result<(), Verdict> {
        let executed = self.reader().executed();
        self.await_status(|status| {
            let applied = TransactionSet::parse(status["position"]["applied"].as_str().unwrap_or_default()).unwrap();
            let copy = &status["copy"];
            let is_copied = !copy["tables"].is_null() && copy["tables_done"] == copy["tables"];
            status["state"] == "streaming" && is_copied && executed.is_subset_of(&applied)
        })
    }

    /// Judges the job, and removes it and its schemas.
    pub fn finish(mut self) -> (Script, Verdict) {
        let verdict = self.judge().err().unwrap_or(Verdict::Equal);
        if verdict.failure_kind().is_some() && std::env::var_os("DIFFERENTIAL_LOG").is_some() {
            println!("{}", &self.worker.peers.any().log()[self.log_start..]);
        }
        if self.is_submitted {
            self.command(&["purge", &self.job, "--yes"]).unwrap();
        }
        if matches!(verdict, Verdict::Hang(_)) {
            self.worker.peers.restart_all();
        }
        for (_, schema) in self.schemas(false) {
            self.writer
                .run(&format!("SET foreign_key_checks = 0; DROP DATABASE IF EXISTS {schema}"));
        }
        if !self.script.options.kafka {
            let mut target = Session::open(*TARGET);
            for (_, schema) in self.schemas(true) {
                // The purged job may still hold locks. A schema that remains affects no other trial.
                let sql = format!("SET foreign_key_checks = 0, lock_wait_timeout = 5; DROP DATABASE IF EXISTS {schema}");
                let _ = target.try_run(sql.as_bytes());
            }
        }
        (self.script, verdict)
    }

    fn judge(&mut self) -> Result<(), Verdict> {
        for event in [Event::Submit, Event::Resume] {
            self.failure = self.failure.take().or_else(|| self.perform(&event).err());
        }
        if self.script.options.may_refuse && !self.is_submitted {
            return Ok(());
        }
        self.failure.take().map_or(Ok(()), Err)?;
        if self.script.options.kafka {
            return self.await_no_difference(Self::consumer_difference);
        }
        let schemas = self.schemas(false);
        let source = Contents::read(self.reader(), &schemas);
        let replica = self.replica_contents(&source);
        let definitions = if SOURCE.series() == TARGET.series() {
            Some(&source)
        } else {
            replica.as_ref()
        };
        let mut target = Session::open(*TARGET);
        self.await_no_difference(|trial| {
            let actual = Contents::read(&mut target, &trial.schemas(true));
            source
                .difference(&actual)
                .or_else(|| definitions?.definition_difference(&actual))
        })?;
        // A job without tables has nothing to compare.
        if source.is_empty() {
            return Ok(());
        }
        self.verify()?;
        if self.ends_with_resync {
            self.remove_rows_and_resync(&mut target)?;
            self.await_no_difference(|trial| source.difference(&Contents::read(&mut target, &trial.schemas(true))))?;
        }
        Ok(())
    }

    /// Lets the trial end with a resync of a target that has lost a row of each table.
    pub fn end_with_resync(&mut self) {
        self.ends_with_resync = true;
    }

    fn remove_rows_and_resync(&self, target: &mut Session) -> Result<(), Verdict> {
        for (_, schema) in self.schemas(true) {
            for table in target.tables(&schema) {
                let table = table.replace('`', "``");
                target.run(&format!("SET foreign_key_checks = 0; DELETE FROM {schema}.`{table}` LIMIT 1"));
            }
        }
        self.command(&["resync", &self.job, "--yes"]).map(drop)
    }

    /// Runs `peer verify` on a target that is known to be equal.
    fn verify(&self) -> Result<(), Verdict> {
        let output = self.worker.peers.any().cli(&["verify", &self.job, "--limit", "2"]);
        if output.status.success() {
            return Ok(());
        }
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        let is_relevant = |line: &&str| !(line.is_empty() || line.starts_with("TABLE ") || line.ends_with("  equal"));
        Err(Verdict::FalseAlarm(
            text.lines().filter(is_relevant).collect::<Vec<_>>().join("\n"),
        ))
    }

    /// A status report can predate a resync, and a broker shows a transaction shortly after its commit. A difference therefore
    /// counts only if it persists while the job confirms two more transactions.
    fn await_no_difference(&mut self, mut difference: impl FnMut(&mut Self) -> Option<String>) -> Result<(), Verdict> {
        let mut confirmations = 0;
        loop {
            self.await_caught_up()?;
            match difference(self) {
                None => return Ok(()),
                Some(text) if confirmations == 2 => return Err(Verdict::Difference(text)),
                Some(_) => confirmations += 1,
            }
            self.reader().run("DROP DATABASE IF EXISTS barrier");
        }
    }

    /// Returns `None` if this pair has no replica, or if the replica has not reproduced the source's tables.
    fn replica_contents(&self, source: &Contents) -> Option<Contents> {
        if !replica::is_oracle() {
            return None;
        }
        let mut replica = Session::open(*REPLICA);
        if replica::catch_up(&mut replica, &self.worker.source, &format!("{}_", self.job)).is_some() {
            return None;
        }
        let contents = Contents::read(&mut replica, &self.schemas(false));
        let difference = source
            .difference(&contents)
            .or_else(|| source.definition_difference(&contents));
        difference.is_none().then_some(contents)
    }

    fn consumer_difference(&mut self) -> Option<String> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let records = runtime.block_on(BROKER.read(&format!("{}.rows", self.job)));
        let (mut consumer, schemas) = (Consumer::default(), self.schemas(false));
        if std::env::var_os("DIFFERENTIAL_LOG").is_some() {
            for record in &records {
                let fields = ["type", "table", "sql", "data", "old"].map(|field| record.value[field].to_string());
                println!("{}", fields.join(" "));
            }
        }
        let contradiction = records.iter().find_map(|record| consumer.apply(&record.value).err());
        contradiction.or_else(|| consumer.difference(self.reader(), &schemas))
    }
}
