//! Finds out when a server's certificate or an account's password expires, if the account is allowed to see that.

use data_encoding::HEXLOWER;
use peer_replication::job::database::TlsMode;

use crate::connector::Database;
use crate::error::Error;
use crate::session::Session;

/// Query for the password's expiry time. A `password_lifetime` of NULL means the server's default, and 0 means no expiry.
const PASSWORD_END: &str = "SELECT CAST(UNIX_TIMESTAMP(password_last_changed) \
    + 86400 * NULLIF(COALESCE(password_lifetime, @@default_password_lifetime), 0) AS UNSIGNED) \
    FROM mysql.user WHERE CONCAT(User, '@', Host) = CURRENT_USER()";

/// Returns the earlier of the certificate's and the password's expiry, in milliseconds since 1970; `None` if neither is known
/// to expire. Opens its own connection.
///
/// # Errors
/// The server is unreachable or refuses the login.
pub async fn login_end_ms(database: &Database) -> Result<Option<u64>, Error> {
    let mut session = Session::connect(database).await?;
    let certificate = match database.tls {
        TlsMode::Disabled => None,
        _ => certificate_expiry_s(&mut session).await?,
    };
    let password = match session.first::<Option<u64>>(PASSWORD_END).await {
        Ok(end) => end.flatten(),
        Err(error) if error.is_connection_gone() => return Err(error),
        // Most accounts may not read `mysql.user`.
        Err(_) => None,
    };
    session.close().await;
    Ok(certificate
        .into_iter()
        .chain(password)
        .min()
        .map(|end_s| end_s.saturating_mul(1000)))
}

async fn certificate_expiry_s(session: &mut Session) -> Result<Option<u64>, Error> {
    let status: Option<(String, String)> = session.first("SHOW STATUS LIKE 'Ssl_server_not_after'").await?;
    let date = HEXLOWER.encode(status.unwrap_or_default().1.as_bytes());
    let sql = format!("SELECT TIMESTAMPDIFF(SECOND, '1970-01-01', STR_TO_DATE(_ascii x'{date}', '%b %e %T %Y GMT'))");
    Ok(session.first::<Option<u64>>(sql).await?.flatten())
}
