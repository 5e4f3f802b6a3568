//! Lists the tables of a source with their sizes, for `peer browse`.

use peer_replication::check::SourceCatalog;
use peer_replication::job::JobSpec;
use peer_replication::scope::selection::needs_exact_name;
use peer_replication::secret::{SecretPolicy, SecretUse};
use peer_schema::sql::name::TableName;

use crate::connector::Connector;
use crate::connector::credentials;
use crate::error::Error;
use crate::source::{session, tables};
use crate::topology::ServerSet;

/// Returns the tables that the job's account can see and that its secret allows, without those of online schema change tools.
///
/// # Errors
/// The secret may not be used for reading, the login failed, or the query failed.
pub async fn source_catalog(connector: &Connector, spec: &JobSpec) -> Result<SourceCatalog, Error> {
    let policy = credentials::permit_use(&connector.database(&spec.source.endpoint), SecretUse::Read)?;
    let limits = policy.as_ref().and_then(SecretPolicy::limits);
    let server = ServerSet::source(connector, &spec.source).choose().await?;
    let mut session = session::connect(&server).await?;
    let sql = format!(
        "SELECT TABLE_SCHEMA, TABLE_NAME, COALESCE(TABLE_ROWS, 0), COALESCE(DATA_LENGTH, 0) + COALESCE(INDEX_LENGTH, 0) {}",
        tables::from_user_tables(&mut session, spec).await?
    );
    let rows = session.rows::<(String, String, u64, u64)>(sql).await?;
    let is_offered = |name: &TableName| {
        session.allowed_schemas().allows(&name.schema)
            && limits.is_none_or(|limits| limits.allows_table(name))
            && !needs_exact_name(name)
    };
    let sized = rows
        .into_iter()
        .map(|(schema, table, rows, bytes)| (TableName { schema, table }, rows, bytes));
    let catalog = SourceCatalog::new(sized.filter(|(name, ..)| is_offered(name)));
    session.close().await;
    Ok(catalog)
}
