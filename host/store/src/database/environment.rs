//! Reads and sets the environment that this database is for, such as production.

use sqlx::Executor as _;
use waybill_rules::environment::Environment;

use crate::database::error::StoreError;
use crate::database::migrate::administrator;
use crate::database::pools::Pool;
use crate::database::statement::run;

/// Returns `None` if nobody has named one.
pub async fn read(pool: &Pool) -> Result<Option<Environment>, StoreError> {
    const ACT: &str = "read_environment";
    let query = sqlx::query_scalar!(
        "-- store::read_environment
         SELECT name FROM database_environment"
    );
    let named = run!(pool, ACT, query.fetch_optional)?.map(|name| name.parse::<Environment>()).transpose();
    named.map_err(|unknown| StoreError::sort(ACT, sqlx::Error::Decode(unknown.into())))
}

#[derive(Debug)]
pub struct EnvironmentChange {
    /// The environment that the database has now. It is the former one if the change was refused.
    pub environment: String,
    /// How many destinations of the former environment were disabled.
    pub disabled: i32,
}

/// Sets the environment. A database that is in use keeps its present one, unless it is a restored copy in recovery
/// mode.
pub async fn set(admin_url: &str, environment: Environment) -> Result<EnvironmentChange, StoreError> {
    const ACT: &str = "set_environment";
    let failed = |error| StoreError::sort(ACT, error);
    let mut connection = administrator(admin_url).await.map_err(|error| StoreError::never_sent(ACT, error))?;
    connection.execute("SET ROLE waybill_owner").await.map_err(failed)?;
    let query = sqlx::query_as!(
        EnvironmentChange,
        r#"-- store::set_environment
           SELECT environment AS "environment!", disabled AS "disabled!" FROM public.set_environment($1)"#,
        environment.name()
    );
    query.fetch_one(&mut connection).await.map_err(failed)
}
