//! A job between the two servers, and cases that spoil something of it for a moment.

use std::time::{SystemTime, UNIX_EPOCH};

use peer_mysql::connector::Connector;
use peer_mysql::preflight::check_source;
use peer_mysql::sink::preflight::check_target;
use peer_replication::check::{CheckPart, CheckRequest, ReplicaIds, SourceFacts};
use peer_replication::diagnostic::{Diagnostic, Severity};
use peer_replication::job::JobSpec;

use crate::support::schema::TestSchema;
use crate::support::servers::{Server, servers};

pub fn now_us() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    i64::try_from(since.as_micros()).unwrap()
}

/// The statements of a fix: what stands behind `--` is for people.
pub fn statements(fix: &str) -> Vec<&str> {
    let sql = fix.split(" -- ").next().unwrap_or_default();
    let all = sql.split("; ").map(|statement| statement.trim().trim_end_matches(';'));
    all.filter(|statement| !statement.is_empty()).collect()
}

/// Under which the fixture's job would read the binlog.
pub const REPLICA_NUMBER: u32 = 3_000_000_001;
pub const REPLICA_UUID: &str = "0f0f0f0f-0000-8000-a000-0f0f0f0f0f0f";

/// Which of the two servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServerRole {
    Source,
    Target,
}

/// One misconfiguration. `{s}` in statements is the job's schema, `{m}` its meta schema.
pub struct Case {
    pub name: &'static str,
    pub id: &'static str,
    pub severity: Severity,
    pub says: String,
    pub before: Vec<(ServerRole, String)>,
    pub after: Vec<(ServerRole, String)>,
    pub spec: Box<dyn Fn(&mut JobSpec) + Send + Sync>,
    pub facts: Box<dyn Fn(&mut SourceFacts) + Send + Sync>,
    /// Its fix is run, there, and then nothing of the number is bad any more.
    pub is_fixed: bool,
    pub fixed_on: ServerRole,
}

impl Default for Case {
    fn default() -> Self {
        case("nothing", "PEER0000")
    }
}

pub fn case(name: &'static str, id: &'static str) -> Case {
    Case {
        name,
        id,
        severity: Severity::Fail,
        says: String::new(),
        before: Vec::new(),
        after: Vec::new(),
        spec: Box::new(|_| {}),
        facts: Box::new(|_| {}),
        is_fixed: false,
        fixed_on: ServerRole::Source,
    }
}

impl Case {
    pub fn setup(mut self, on: ServerRole, statements: &[&str]) -> Self {
        self.before.extend(statements.iter().map(|one| (on, (*one).to_owned())));
        self
    }

    pub fn teardown(mut self, on: ServerRole, statements: &[&str]) -> Self {
        self.after.extend(statements.iter().map(|one| (on, (*one).to_owned())));
        self
    }

    /// A global variable gets a value, and its old one and no persisted one afterwards.
    pub fn set_global(self, on: ServerRole, name: &str, value: &str, old: &str) -> Self {
        let (set, reset) = (format!("SET GLOBAL {name} = {value}"), format!("SET GLOBAL {name} = {old}"));
        self.setup(on, &[&set])
            .teardown(on, &[&reset, &format!("RESET PERSIST IF EXISTS {name}")])
    }

    pub fn spec(mut self, change: impl Fn(&mut JobSpec) + Send + Sync + 'static) -> Self {
        self.spec = Box::new(change);
        self
    }

    pub fn facts(mut self, change: impl Fn(&mut SourceFacts) + Send + Sync + 'static) -> Self {
        self.facts = Box::new(change);
        self
    }

    pub fn fails(mut self, says: &str) -> Self {
        (self.severity, self.says) = (Severity::Fail, says.to_owned());
        self
    }

    pub fn warns(mut self, says: &str) -> Self {
        (self.severity, self.says) = (Severity::Warn, says.to_owned());
        self
    }

    /// Nothing bad, in these words.
    pub fn finds(mut self, says: &str) -> Self {
        (self.severity, self.says) = (Severity::Ok, says.to_owned());
        self
    }

    pub fn fixed(mut self, on: ServerRole) -> Self {
        (self.is_fixed, self.fixed_on) = (true, on);
        self
    }
}

pub struct CheckFixture {
    pub schema: TestSchema,
    pub spec: JobSpec,
    /// An account that nobody else has, on both servers.
    pub user: String,
}

impl CheckFixture {
    /// A job of one table, `a (id INT PRIMARY KEY)`.
    pub async fn new(word: &str) -> Self {
        let schema = TestSchema::new(word).await;
        let servers = servers();
        servers
            .source
            .run(&[&format!("CREATE TABLE {}.a (id INT PRIMARY KEY)", schema.base)])
            .await;
        let end = |port: u16| format!("host = \"127.0.0.1\"\nport = {port}\nuser = \"root\"\npassword = \"\"\n");
        let text = format!(
            "name = \"orders\"\n[source]\n{}start = \"snapshot\"\n[sink]\n{}meta_schema = \"{}\"\n[[tables]]\nschema = \"{}\"\ntable = \"a\"\n",
            end(servers.source.port),
            end(servers.target.port),
            schema.meta,
            schema.base
        );
        let spec = peer::config::job::parse_job(&text).expect("a valid job");
        let user = format!("chk_{word}_{}", std::process::id());
        Self { schema, spec, user }
    }

    pub async fn run(&self, on: ServerRole, statements: &[String]) -> Result<(), String> {
        use mysql_async::prelude::Queryable;
        let mut conn = self.server(on).conn().await;
        for statement in statements {
            let sql = self.expand(statement);
            conn.query_drop(&sql).await.map_err(|error| format!("{sql}: {error}"))?;
        }
        conn.disconnect().await.map_err(|error| error.to_string())
    }

    pub fn expand(&self, text: &str) -> String {
        text.replace("{s}", &self.schema.base)
            .replace("{m}", &self.schema.meta)
            .replace("{u}", &self.user)
    }

    fn server(&self, on: ServerRole) -> Server {
        match on {
            ServerRole::Source => servers().source,
            ServerRole::Target => servers().target,
        }
    }

    /// Everything that both sides tell with the case's job and facts.
    pub async fn check(&self, case: &Case) -> Vec<Diagnostic> {
        let mut spec = self.spec.clone();
        (case.spec)(&mut spec);
        let question = CheckRequest {
            replica: Some(ReplicaIds {
                server_id: REPLICA_NUMBER,
                uuid: REPLICA_UUID.into(),
            }),
            ..CheckRequest::new(CheckPart::Source, &spec)
        };
        let report = check_source(&Connector::for_command(), &question, &now_us)
            .await
            .expect("a look at the source");
        let mut findings = report.findings;
        let source = report.source.map(|mut facts| {
            (case.facts)(&mut facts);
            facts
        });
        let question = CheckRequest {
            source,
            ..CheckRequest::new(CheckPart::Target, &spec)
        };
        let report = check_target(
            &Connector::for_command(),
            spec.sink.as_mysql().expect("MySQL"),
            &question,
            &now_us,
        )
        .await;
        findings.extend(report.expect("a look at the target").findings);
        findings
    }

    /// Seeds the misconfiguration, checks, applies the fix, checks again, and cleans up. Returns the finding, or what is wrong with it.
    pub async fn verdict(&self, case: &Case) -> Result<Diagnostic, String> {
        let outcome = self.tried(case).await;
        let mut undone = Ok(());
        for (on, statement) in &case.after {
            // The rest is undone all the same.
            let one = self.run(*on, std::slice::from_ref(statement)).await;
            undone = undone.and(one);
        }
        outcome.and_then(|finding| undone.map(|()| finding))
    }

    async fn tried(&self, case: &Case) -> Result<Diagnostic, String> {
        for (on, statement) in &case.before {
            self.run(*on, std::slice::from_ref(statement)).await?;
        }
        let findings = self.check(case).await;
        let says = self.expand(&case.says);
        let is_it = |finding: &&Diagnostic| {
            finding.code == case.id
                && finding.severity == case.severity
                && (finding.found.reveal().contains(&says) || finding.object.contains(&says))
        };
        let Some(found) = findings.iter().find(is_it) else {
            let with_code: Vec<&Diagnostic> = findings.iter().filter(|finding| finding.code == case.id).collect();
            return Err(format!("nothing of {:?} that says `{says}`: {with_code:?}", case.severity));
        };
        if found.severity > Severity::Ok && (found.expected.is_empty() || found.fix.is_empty()) {
            return Err(format!("without what is expected or a fix: {found:?}"));
        }
        if case.is_fixed {
            let fix: Vec<String> = statements(found.fix.sentence().reveal())
                .into_iter()
                .map(str::to_owned)
                .collect();
            self.run(case.fixed_on, &fix).await?;
            let findings = self.check(case).await;
            if let Some(still) = findings
                .iter()
                .find(|one| one.code == case.id && one.object == found.object && one.severity > Severity::Ok)
            {
                return Err(format!("after `{}` it is still {still:?}", found.fix));
            }
        }
        Ok(found.clone())
    }
}
