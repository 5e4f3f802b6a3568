//! A plain connection to one database. It is never reconnected, and every call has a time limit.
//!
//! The whole crate uses this type, which knows nothing about jobs. After an error for which `Error::is_connection_gone` is true,
//! the session is unusable and must be dropped. The caller then decides how to handle the unknown outcome of the last statement.
//!
//! The most widely used methods return boxed futures. Otherwise the driver's state machines would be compiled into every caller.

mod external_proxy;
pub mod session_settings;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use mysql_async::prelude::{FromRow, Queryable};
use mysql_async::{Conn, DriverError, OptsBuilder, Row, Value};
use peer_flow::login::credentials::Credentials;
use peer_replication::diagnostic::redactable::Redactable;
use peer_replication::scope::AllowedSchemas;
use peer_replication::stream::Origin;
use peer_schema::quote;
use peer_schema::stable_hash::uuid_of;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;

use crate::connector::driver_proxy::{self, DriverProxy};
use crate::connector::{Connector, Database};
use crate::error::Error;
use crate::flavor::hosting::{self, Hosting};
use crate::flavor::{Flavor, SUPPORTED};
use crate::protocol::authentication::Identity;
use crate::protocol::wide_query::{self, TextRow};
use crate::session::session_settings::{BASELINE, SessionPurpose, SessionSetting, SettingChanges};

/// Timeout for connecting, including TLS and authentication. Chosen to allow three SYN retransmissions.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for an ordinary statement. Row statements wait at most 2 s for a lock (docs/algorithms/fenced-commit.md), so this
/// mainly limits execution time.
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(60);
/// Prepared statements kept per connection; chunk reading uses a handful per table.
const STATEMENT_CACHE: usize = 128;
/// The largest packet that MySQL can send. A single row may be this large, and the driver closes the connection if a packet
/// exceeds the driver's limit.
const PACKET_BYTES_MAX: usize = 1 << 30;
/// Maximum result size of a metadata query, in bytes. Enough for the names of about 300,000 tables (an estimate). Without a
/// limit, a server could control how much memory a peer uses.
const RESPONSE_BYTES_MAX: usize = 64 << 20;
/// Memory overhead per value, in addition to its bytes.
const VALUE_BYTES: usize = 32;
/// Ping interval of `keep_alive`. The session is idle for at most twice this time.
const PING_INTERVAL: Duration = Duration::from_millis(500);
/// First words of the statements that change tables or schemas.
const DEFINING: [&str; 5] = ["ALTER", "CREATE", "DROP", "RENAME", "TRUNCATE"];

/// How many seconds a statement of a sink waits for a table's metadata lock. Other sessions queue behind it in the meantime.
#[derive(Clone, Copy, Debug)]
pub(crate) enum LockTimeout {
    Brief = 1,
    /// The timeout with which the sink's sessions start.
    Normal = 10,
}

pub struct Session {
    database: Box<Database>,
    driver: Arc<Mutex<Driver>>,
    /// See `keep_alive`.
    pinging: Option<AbortOnDropHandle<()>>,
    connection_id: u32,
    /// Maximum response size for `with_timeout`, in bytes.
    answer_bytes_max: usize,
    /// Forwards bytes between the driver and the server.
    proxy: DriverProxy,
    address: String,
    server_uuid: String,
    version: String,
    flavor: Flavor,
    /// When the last call of `with_timeout` ended.
    used_at: Instant,
    has_failed: bool,
    is_gone: bool,
    /// The origin that this session records in a comment on its DDL statements. No comment is added if the origin is local.
    origin: Origin,
    /// Whether a schema change is sent again after its wait for a lock has timed out.
    repeats_lock_waits: bool,
    /// See `guard_definitions`.
    definition_guard: String,
    /// The schemas that the login's secret allows.
    allowed_schemas: AllowedSchemas,
    ignores_binlog: bool,
    /// Whether the last probe found that the account lacks the privilege to list the replication channels.
    pub(crate) lacked_channel_privilege: bool,
}

struct Driver {
    conn: Conn,
    /// Whether a call was made since the last keep-alive tick.
    was_used: bool,
}

/// Implemented by hand, because the driver's `Debug` prints its options, including the password.
impl std::fmt::Debug for Session {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Session")
            .field("address", &self.address)
            .field("connection_id", &self.connection_id)
            .finish_non_exhaustive()
    }
}

impl Session {
    /// Connects, identifies the server and applies the baseline of `session_settings`.
    /// A response or statement larger than `RESPONSE_BYTES_MAX` closes the connection.
    pub fn connect(spec: &Database) -> BoxFuture<'_, Result<Self, Error>> {
        Self::connect_with(spec, RESPONSE_BYTES_MAX).boxed()
    }

    /// Like `connect`, but for rows of user tables, each of which may be as large as MySQL allows.
    pub(crate) fn connect_for_rows(spec: &Database) -> BoxFuture<'_, Result<Self, Error>> {
        Self::connect_with(spec, PACKET_BYTES_MAX).boxed()
    }

    async fn connect_with(spec: &Database, packet_bytes_max: usize) -> Result<Self, Error> {
        let spec = &spec.resolve()?;
        let address = format!("{}:{}", spec.host, spec.port);
        let credentials = spec.credentials()?;
        let (conn, proxy) = open(spec, &credentials, &address, packet_bytes_max).await?;
        let mut session = Self {
            database: Box::new(spec.clone()),
            connection_id: conn.id(),
            driver: Arc::new(Mutex::new(Driver { conn, was_used: true })),
            pinging: None,
            answer_bytes_max: if packet_bytes_max == PACKET_BYTES_MAX {
                usize::MAX
            } else {
                2 * RESPONSE_BYTES_MAX
            },
            proxy,
            address,
            server_uuid: String::new(),
            version: String::new(),
            flavor: Flavor::default(),
            used_at: Instant::now(),
            has_failed: false,
            is_gone: false,
            origin: Origin::default(),
            repeats_lock_waits: true,
            definition_guard: String::new(),
            lacked_channel_privilege: false,
            allowed_schemas: credentials.schemas,
            ignores_binlog: spec.ignores_binlog,
        };
        // An unsupported server may reject this statement, and is better reported as unsupported.
        let prepared = match session.execute(session_settings::first_statement()).await {
            Err(error) if error.is_connection_gone() => return Err(error),
            outcome => outcome,
        };
        let (version, uuid, connection_id) = session.identify_server().await?;
        let Some(flavor) = Flavor::new(&version) else {
            return Err(Error::unsuitable(
                format!("server {}", session.address),
                version,
                SUPPORTED,
                "use a supported server version",
            ));
        };
        (session.server_uuid, session.version, session.flavor) = (uuid, version, flavor);
        prepared?;
        if std::mem::replace(&mut session.connection_id, connection_id) != connection_id {
            external_proxy::require_dedicated(&mut session).await?;
        }
        session.ensure_settings(BASELINE).await?;
        session.has_failed = false;
        if !flavor.has_variable("server_uuid") {
            session.server_uuid = session.derived_uuid().await?;
        }
        Ok(session)
    }

    /// Returns `VERSION()`, the server's UUID, which is empty on MariaDB, and the connection's ID. The ID in the greeting may be a
    /// proxy's.
    async fn identify_server(&mut self) -> Result<(String, String, u32), Error> {
        const UNKNOWN_VARIABLE: u16 = 1193;
        let row = match self.first("SELECT VERSION(), @@server_uuid, CONNECTION_ID()").await {
            Err(error) if error.server_code() == Some(UNKNOWN_VARIABLE) => {
                self.first("SELECT VERSION(), '', CONNECTION_ID()").await?
            }
            outcome => outcome?,
        };
        row.ok_or_else(|| self.unexpected("no row", "the server's version and uuid"))
    }

    /// The version in the greeting, which may be a proxy's.
    pub(crate) fn greeted_as(&self) -> &str {
        self.proxy.greeted_as()
    }

    /// Derives a UUID for a server that has none, from the properties that distinguish it from other servers.
    async fn derived_uuid(&mut self) -> Result<String, Error> {
        let found = self
            .globals(&["datadir", "hostname", "port", "server_id", "server_uid"])
            .await?;
        Ok(uuid_of(found.into_values().collect::<Vec<_>>().join("\n").as_bytes()))
    }

    /// Returns the values of the named global variables, omitting any that the server lacks.
    pub(crate) async fn globals(&mut self, names: &[&str]) -> Result<BTreeMap<String, String>, Error> {
        self.variables("GLOBAL", names).await
    }

    async fn variables(&mut self, scope: &str, names: &[&str]) -> Result<BTreeMap<String, String>, Error> {
        let names = names.iter().map(|name| quote::text(name)).collect::<Vec<_>>().join(", ");
        let sql = format!("SHOW {scope} VARIABLES WHERE Variable_name IN ({names})");
        Ok(self.rows::<(String, String)>(sql).await?.into_iter().collect())
    }

    /// Changes the baseline as a kind of session requires.
    pub async fn configure(&mut self, purpose: SessionPurpose) -> Result<(), Error> {
        let (restricted, free): (Vec<SessionSetting>, Vec<_>) =
            (purpose.settings().iter()).partition(|(name, _)| self.flavor.needs_super_to_set(name));
        if !restricted.is_empty() {
            self.ensure_settings(&restricted).await?;
        }
        let assignments: Vec<String> = free.iter().map(session_settings::assignment).collect();
        self.set(&assignments).await
    }

    /// Asks the server which of these variables it has, and sets those that have another value.
    pub(crate) async fn ensure_settings(&mut self, wanted: &[SessionSetting]) -> Result<(), Error> {
        let names = wanted.iter().map(|(name, _)| *name);
        let names: Vec<&str> = names.filter(|name| self.flavor.has_variable(name)).collect();
        let current = self.variables("SESSION", &names).await?;
        if current.is_empty() {
            return Err(self.unexpected("no row", "the session's variables"));
        }
        let changes = SettingChanges::new(wanted, &current);
        if !changes.required.is_empty() {
            self.set(&changes.required).await?;
        }
        for assignment in changes.if_permitted {
            match self.set(&[assignment]).await {
                Err(error) if error.is_missing_privilege() => {}
                outcome => outcome?,
            }
        }
        Ok(())
    }

    /// Detects whether the server is a managed cloud service. Until this is called, the server is assumed to be self-hosted.
    /// Detection is a separate step so that most logins avoid the extra query.
    pub(crate) async fn detect_hosting(&mut self) -> Result<(), Error> {
        let variables = self.globals(&hosting::MARKERS).await?;
        self.flavor = self
            .flavor
            .hosted(Hosting::recognize(&self.address, &self.version, &variables));
        Ok(())
    }

    /// Sets session variables, given as `name = value`, and skips those that the server lacks.
    pub(crate) async fn set<S: AsRef<str>>(&mut self, assignments: &[S]) -> Result<(), Error> {
        self.execute(self.flavor.session_settings(assignments)).await.map(drop)
    }

    /// Returns the connector that opened this session.
    pub(crate) fn connector(&self) -> &Connector {
        self.database.connector()
    }

    /// Returns the server and the login of this session.
    pub fn database(&self) -> &Database {
        &self.database
    }

    pub fn flavor(&self) -> Flavor {
        self.flavor
    }

    /// Whether the job has `binlog = false`. The server's binlog is then treated as permanently empty.
    pub(crate) fn ignores_binlog(&self) -> bool {
        self.ignores_binlog
    }

    /// Runs one or more statements separated by `;` and discards their results. Returns the number of rows that the last
    /// statement affected.
    pub async fn execute(&mut self, sql: impl AsRef<str>) -> Result<u64, Error> {
        self.execute_shown_as(sql.as_ref(), Some(sql.as_ref())).await
    }

    pub(crate) fn repeats_lock_waits(&self) -> bool {
        self.repeats_lock_waits
    }

    pub(crate) fn set_repeats_lock_waits(&mut self, repeats: bool) {
        self.repeats_lock_waits = repeats;
    }

    pub(crate) async fn set_lock_timeout(&mut self, timeout: LockTimeout) -> Result<(), Error> {
        self.execute(format!("SET SESSION lock_wait_timeout = {}", timeout as u8))
            .await
            .map(drop)
    }

    /// Like `execute`, but a command that prints its statements prints `shown` instead, such as the same without a password hash.
    pub(crate) fn execute_shown_as<'a>(&'a mut self, sql: &'a str, shown: Option<&str>) -> BoxFuture<'a, Result<u64, Error>> {
        if let Some((echo, shown)) = self.connector().echo().zip(shown) {
            echo.print(shown);
        }
        let sql = self.with_origin(sql.as_bytes());
        Box::pin(self.with_timeout(CALL_TIMEOUT, "a statement", async move |conn| {
            conn.query_drop(&*sql).await?;
            Ok(conn.affected_rows())
        }))
    }

    /// From now on each DDL statement begins with a comment that names this origin (`peer_replication::stream::origin`).
    pub(crate) fn set_origin(&mut self, origin: Origin) {
        self.origin = origin;
    }

    /// From now on `statement` is sent in the same packet before each DDL statement, which does not run if it fails.
    pub(crate) fn guard_definitions(&mut self, statement: &str) {
        self.definition_guard = format!("{statement}; ");
    }

    pub(crate) fn allowed_schemas(&self) -> &AllowedSchemas {
        &self.allowed_schemas
    }

    /// Rereads which schemas the secret allows, as a new login would. `spec` is the database of this session.
    pub(crate) fn reread_secret(&mut self, spec: &Database) -> Result<(), Error> {
        self.allowed_schemas = spec.resolve()?.credentials()?.schemas;
        Ok(())
    }

    pub(crate) fn origin(&self) -> &Origin {
        &self.origin
    }

    fn with_origin<'a>(&self, statement: &'a [u8]) -> Cow<'a, [u8]> {
        let begins_with = |word: &&str| {
            let start = statement.get(..word.len());
            start.is_some_and(|start| start.eq_ignore_ascii_case(word.as_bytes()))
        };
        if !DEFINING.iter().any(begins_with) {
            return Cow::Borrowed(statement);
        }
        Cow::Owned([self.definition_guard.as_bytes(), self.origin_mark().as_bytes(), statement].concat())
    }

    fn origin_mark(&self) -> String {
        if self.origin.is_local() {
            String::new()
        } else {
            self.origin.comment()
        }
    }

    /// Runs a single statement that came from another server. It is sent as a prepared statement, because only that guarantees
    /// that the text cannot run further, appended statements. `limit` bounds the run time.
    pub(crate) async fn execute_one(&mut self, text: &[u8], limit: Duration) -> Result<(), Error> {
        if let Some(echo) = self.connector().echo() {
            echo.print(&String::from_utf8_lossy(text));
        }
        let mut sql = format!("{}SET @peer_statement = ", self.definition_guard);
        quote::push_hex(&mut sql, &[self.origin_mark().as_bytes(), text].concat());
        sql.push_str("; PREPARE peer_statement FROM @peer_statement; EXECUTE peer_statement; DEALLOCATE PREPARE peer_statement");
        self.with_timeout(limit, "a schema change", async |conn| conn.query_drop(sql).await)
            .await
    }

    /// Returns all rows of a query. Use it only for results that are known to be small.
    pub async fn rows<T>(&mut self, sql: impl AsRef<str>) -> Result<Vec<T>, Error>
    where
        T: FromRow + Send + 'static,
    {
        self.rows_up_to(RESPONSE_BYTES_MAX, sql).await
    }

    /// Like `rows`, but with an explicit size limit, for results that grow with the size of the job.
    pub(crate) async fn rows_up_to<T>(&mut self, bytes_max: usize, sql: impl AsRef<str>) -> Result<Vec<T>, Error>
    where
        T: FromRow + Send + 'static,
    {
        let rows = self.query(sql.as_ref(), bytes_max, usize::MAX).await?;
        rows.into_iter().map(|row| self.convert(row)).collect()
    }

    /// Returns the first row of a query; `None` if the result is empty.
    pub async fn first<T>(&mut self, sql: impl AsRef<str>) -> Result<Option<T>, Error>
    where
        T: FromRow + Send + 'static,
    {
        let row = self.query(sql.as_ref(), RESPONSE_BYTES_MAX, 1).await?.pop();
        row.map(|row| self.convert(row)).transpose()
    }

    /// Whether a query returns a row.
    pub(crate) async fn exists(&mut self, sql: impl AsRef<str>) -> Result<bool, Error> {
        Ok(self.first::<Row>(sql).await?.is_some())
    }

    /// Takes a user lock, which the server releases when the session ends. Returns false if another session still holds the
    /// lock after `wait`, which is rounded down to seconds.
    pub(crate) async fn get_lock(&mut self, name: &str, wait: Duration) -> Result<bool, Error> {
        let sql = format!("SELECT GET_LOCK({}, {})", quote::text(name), wait.as_secs());
        Ok(self.first(sql).await? == Some(Some(true)))
    }

    /// Returns the ID of the connection that holds a user lock.
    pub(crate) async fn lock_holder(&mut self, name: &str) -> Result<Option<u64>, Error> {
        let sql = format!("SELECT IS_USED_LOCK({})", quote::text(name));
        Ok(self.first(sql).await?.flatten())
    }

    /// Returns at most `rows_max` rows of a query. The remaining rows are still received and count towards `bytes_max`, so an
    /// oversized result is an error.
    fn query<'a>(&'a mut self, sql: &'a str, bytes_max: usize, rows_max: usize) -> BoxFuture<'a, Result<Vec<Row>, Error>> {
        self.read_rows(sql, bytes_max, rows_max).boxed()
    }

    async fn read_rows(&mut self, sql: &str, bytes_max: usize, rows_max: usize) -> Result<Vec<Row>, Error> {
        let limit = CALL_TIMEOUT;
        let answer = self.call(limit, bytes_max.saturating_mul(2), "a query", async |conn| {
            let mut result = conn.query_iter(sql).await?;
            let mut rows = Vec::new();
            let mut bytes = 0;
            while let Some(row) = result.next().await? {
                bytes += row_bytes(&row);
                if bytes > bytes_max {
                    return Ok(None);
                }
                if rows.len() < rows_max {
                    rows.push(row);
                }
            }
            result.drop_result().await?;
            Ok(Some(rows))
        });
        answer.await?.ok_or_else(|| {
            self.unexpected(
                format!("an answer of more than {} MiB", bytes_max >> 20),
                "the short result that MySQL normally returns for this query",
            )
        })
    }

    /// Runs a closure on the raw driver connection, with `limit` as the timeout. `operation` names the call in errors. After a
    /// timeout the connection is in the middle of a response and must be dropped.
    pub async fn with_timeout<T>(
        &mut self,
        limit: Duration,
        operation: &'static str,
        work: impl AsyncFnOnce(&mut Conn) -> mysql_async::Result<T>,
    ) -> Result<T, Error> {
        self.call(limit, self.answer_bytes_max, operation, work).await
    }

    /// Like `with_timeout`, but without a limit on the response size. `work` must therefore stream the response instead of holding all
    /// of it in memory.
    pub(crate) async fn scan<T>(
        &mut self,
        limit: Duration,
        operation: &'static str,
        work: impl AsyncFnOnce(&mut Conn) -> mysql_async::Result<T>,
    ) -> Result<T, Error> {
        self.call(limit, usize::MAX, operation, work).await
    }

    async fn call<T>(
        &mut self,
        limit: Duration,
        bytes_max: usize,
        operation: &'static str,
        work: impl AsyncFnOnce(&mut Conn) -> mysql_async::Result<T>,
    ) -> Result<T, Error> {
        let had_failed = std::mem::replace(&mut self.has_failed, true);
        let calling = async {
            let mut driver = self.driver.lock().await;
            driver.was_used = true;
            self.proxy.limit_response(bytes_max);
            work(&mut driver.conn).await
        };
        let outcome = timeout(limit, AssertUnwindSafe(calling).catch_unwind()).await;
        self.used_at = Instant::now();
        self.has_failed = had_failed || !matches!(outcome, Ok(Ok(Ok(_))));
        let outcome = match outcome {
            Ok(Ok(outcome)) => outcome.map_err(|error| self.explain(operation, error)),
            Ok(Err(_)) => Err(driver_panic(&self.address)),
            Err(_) => Err(Error::timed_out(&self.address, operation, limit)),
        };
        self.is_gone |= matches!(&outcome, Err(error) if error.is_connection_gone());
        outcome
    }

    /// Like `rows`, for a result with many columns. See `wide_query`.
    pub(crate) async fn wide_rows(&mut self, sql: &str) -> Result<Vec<TextRow>, Error> {
        let had_failed = std::mem::replace(&mut self.has_failed, true);
        let querying = async {
            let _idle = self.driver.lock().await;
            self.proxy
                .bypass(&self.address, async |packets| wide_query::run(packets, sql).await)
                .await
        };
        let outcome = timeout(CALL_TIMEOUT, querying).await;
        let outcome = outcome.unwrap_or_else(|_| Err(Error::timed_out(&self.address, "a query", CALL_TIMEOUT)));
        self.is_gone |= matches!(&outcome, Err(error) if error.is_connection_gone());
        self.has_failed = had_failed || self.is_gone;
        outcome
    }

    /// Pings the server whenever the session is idle. This allows a short `wait_timeout`: the server then ends the session and
    /// rolls back its transaction only if this process is frozen.
    pub(crate) fn keep_alive(&mut self) {
        let driver = Arc::clone(&self.driver);
        self.pinging = Some(AbortOnDropHandle::new(tokio::spawn(async move {
            loop {
                tokio::time::sleep(PING_INTERVAL).await;
                let Ok(mut driver) = driver.try_lock() else { continue };
                // A failed ping is not reported here. The next call finds the connection closed and returns the error.
                if !std::mem::take(&mut driver.was_used) && driver.conn.ping().await.is_err() {
                    return;
                }
            }
        })));
    }

    /// Whether any call has failed or was cancelled.
    pub(crate) fn has_failed(&self) -> bool {
        self.has_failed
    }

    /// Whether a call has found the connection closed or unresponsive.
    pub(crate) fn is_gone(&self) -> bool {
        self.is_gone
    }

    /// The time since the last call.
    pub(crate) fn idle_time(&self) -> Duration {
        self.used_at.elapsed()
    }

    pub(crate) async fn ping_within(&mut self, limit: Duration) -> Result<(), Error> {
        self.with_timeout(limit, "a ping", async |conn| conn.ping().await).await
    }

    /// The server's `@@server_uuid` at connect, or a UUID that is derived for MariaDB.
    pub fn server_uuid(&self) -> &str {
        &self.server_uuid
    }

    /// The server's `VERSION()` at connect.
    pub(crate) fn version(&self) -> &str {
        &self.version
    }

    /// `host:port`, for errors.
    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    /// Returns whether the server's identity is verified; `None` for a login over TCP without a password.
    pub fn identity(&self) -> Option<&Identity> {
        self.proxy.identity()
    }

    pub(crate) fn connection_id(&self) -> u32 {
        self.connection_id
    }

    /// Closes the connection cleanly, ignoring errors.
    pub fn close(self) -> BoxFuture<'static, ()> {
        Box::pin(self.disconnect())
    }

    async fn disconnect(self) {
        let disconnecting = async {
            if let Some(pinging) = self.pinging {
                let idle = self.driver.lock().await;
                pinging.abort();
                drop((pinging.await, idle));
            }
            Arc::into_inner(self.driver)?.into_inner().conn.disconnect().await.ok()
        };
        // Errors and timeouts are ignored, because the connection is dropped either way.
        drop(timeout(Duration::from_secs(1), disconnecting).await);
    }

    pub(crate) fn explain(&self, operation: &'static str, error: mysql_async::Error) -> Error {
        classify(&self.address, operation, error)
    }

    /// An `Error::Unexpected` about this server.
    pub fn unexpected(&self, found: impl Into<Redactable>, expected: impl Into<String>) -> Error {
        Error::Unexpected {
            address: self.address.clone(),
            found: found.into(),
            expected: expected.into(),
        }
    }

    fn convert<T: FromRow>(&self, row: Row) -> Result<T, Error> {
        let columns = row.len();
        T::from_row_opt(row).map_err(|_| {
            self.unexpected(
                format!("a row of {columns} columns with unexpected types"),
                std::any::type_name::<T>(),
            )
        })
    }
}

/// Returns a column of a SHOW statement; `None` if it is missing, NULL or not UTF-8.
pub(crate) fn text_of(row: &Row, column: &str) -> Option<String> {
    row.get_opt(column)?.ok()
}

fn row_bytes(row: &Row) -> usize {
    let value = |at| match row.as_ref(at) {
        Some(Value::Bytes(bytes)) => bytes.len() + VALUE_BYTES,
        _ => VALUE_BYTES,
    };
    (0..row.len()).map(value).sum()
}

/// Opens the connection. It always goes through `login`, even without a password. On a direct connection the driver would drain
/// an abandoned result in the background, and the user's table would stay locked meanwhile.
async fn open(
    spec: &Database,
    credentials: &Credentials,
    address: &str,
    packet_bytes_max: usize,
) -> Result<(Conn, DriverProxy), Error> {
    let options = OptsBuilder::default()
        .ip_or_hostname(spec.host.clone())
        .tcp_port(spec.port)
        .user(Some(spec.user.clone()))
        // Otherwise the driver would switch to the server's Unix socket.
        .prefer_socket(false)
        // Otherwise the driver would query it before the baseline is set. Only its pool uses the value.
        .wait_timeout(Some(0))
        .stmt_cache_size(STATEMENT_CACHE)
        .max_allowed_packet(Some(packet_bytes_max))
        .client_found_rows(false);
    let connecting = AssertUnwindSafe(driver_proxy::connect(spec, credentials, options)).catch_unwind();
    let entered = timeout(CONNECT_TIMEOUT, connecting).await;
    let (conn, proxy) = entered
        .map_err(|_| timed_out(address))?
        .map_err(|_| driver_panic(address))?
        .map_err(connect_error)?;
    let conn = conn.map_err(|error| connect_error(classify(address, "connect", error)))?;
    Ok((conn, proxy))
}

/// A connection that is lost during the login counts as unreachable, and so does a proxy without a server.
fn connect_error(error: Error) -> Error {
    match error {
        Error::Lost { address, reason } => Error::Unreachable { address, reason },
        Error::Server {
            address, code, message, ..
        } if external_proxy::NO_SERVER.contains(&code) => {
            Error::unreachable(address, format!("the proxy has no server: {message}"))
        }
        other => other,
    }
}

/// Returns the error for a panic in the driver, which some malformed responses cause.
fn driver_panic(address: &str) -> Error {
    Error::lost(address, "the server's answer is malformed")
}

fn timed_out(address: &str) -> Error {
    Error::unreachable(address.into(), format!("no connection within {CONNECT_TIMEOUT:?}"))
}

fn classify(address: &str, operation: &'static str, error: mysql_async::Error) -> Error {
    let address = address.to_owned();
    match error {
        mysql_async::Error::Server(error) => Error::server(address, operation, error.code, error.message),
        mysql_async::Error::Io(error) => Error::lost(address, error),
        mysql_async::Error::Driver(error @ (DriverError::FromValue { .. } | DriverError::FromRow { .. })) => {
            // The driver's Debug would show row data; its Display does not.
            Error::Unexpected {
                address,
                found: error.to_string().into(),
                expected: "a row with different column types".into(),
            }
        }
        mysql_async::Error::Driver(error) => Error::lost(address, error),
        other => Error::lost(address, other),
    }
}

#[cfg(test)]
mod tests {
    use peer_replication::diagnostic::Disposition;
    use peer_replication::job::database::{DatabaseSpec, Secret, TlsMode};

    use super::*;

    fn spec(port: u16) -> DatabaseSpec {
        DatabaseSpec {
            host: "127.0.0.1".into(),
            port,
            user: "root".into(),
            password: Secret::Text(String::new()),
            tls: TlsMode::Disabled,
            tls_ca: None,
            tls_certificate: None,
            ignores_binlog: false,
        }
    }

    #[tokio::test]
    async fn closed_port_is_unreachable() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        drop(listener);
        let error = Session::connect(&Connector::for_command().database(&spec(port)))
            .await
            .unwrap_err();
        assert!(matches!(error, Error::Unreachable { .. }), "{error:?}");
        assert_eq!(error.disposition(), Disposition::Unavailable);
    }
}
