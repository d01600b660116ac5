//! Finds a table of which row-level security lets a query see no row at all.
//!
//! PostgreSQL returns no rows, and no error, if no policy covers the role. A policy that only filters is the user's choice.

use tokio_postgres::error::SqlState;
use tokio_postgres::types::Type;
use tokio_postgres::{Client, Error};

use super::catalog::visible_rows;
use crate::query::{BoundQuery, is_in_word};

/// Preparing the query has locked its tables and views. A view reads as its owner, unless it has `security_invoker`. The
/// last column says that the table counts only if the query itself names it, because a view, a policy or an earlier
/// query may have locked it. A view's name is not taken for that of its table.
///
/// A restrictive policy, and one without `USING`, admit no row by themselves.
const WITHOUT_POLICY: &str = "
    WITH locked AS (
        SELECT oid, relname, relkind, relowner, reloptions, relrowsecurity, relforcerowsecurity FROM pg_class
        WHERE oid = ANY (ARRAY(SELECT relation FROM pg_locks WHERE pid = pg_backend_pid()))
    ), viewed AS (
        SELECT refobjid AS relation, view.relname,
               CASE WHEN (SELECT option_value::boolean FROM pg_options_to_table(reloptions)
                          WHERE option_name = 'security_invoker')
                    THEN current_user ELSE pg_get_userbyid(relowner) END AS reader
        FROM locked AS view JOIN pg_rewrite ON ev_class = view.oid AND ev_type = '1'
        JOIN pg_depend ON (classid, objid, refclassid) = ('pg_rewrite'::regclass, pg_rewrite.oid, 'pg_class'::regclass)
        WHERE relkind = 'v'
    ), access AS (
        SELECT relation, reader, false AS must_be_named FROM viewed
        UNION SELECT oid, current_user, true FROM locked
        WHERE CASE WHEN relrowsecurity THEN has_any_column_privilege(oid, 'SELECT') END
          AND (oid, relname) NOT IN (SELECT relation, relname FROM viewed)
    )
    SELECT relation::regclass::text, relname, reader, must_be_named
    FROM access JOIN locked ON locked.oid = relation JOIN pg_roles ON rolname = reader
    WHERE relrowsecurity AND NOT (rolsuper OR rolbypassrls)
      AND (relforcerowsecurity OR NOT pg_has_role(reader, relowner, 'USAGE'))
      AND NOT EXISTS (
          SELECT FROM pg_policy, unnest(polroles) AS covered
          WHERE polrelid = relation AND polpermissive AND polcmd IN ('r', '*') AND polqual IS NOT NULL
            AND CASE WHEN covered = 0 THEN true ELSE pg_has_role(reader, covered, 'USAGE') END
      )
    ORDER BY 1, 3";

/// Says which table of a prepared query is hidden, and from whom.
pub(super) async fn hidden_table(client: &Client, bound: &BoundQuery) -> Result<Option<String>, Error> {
    let tables: Vec<[String; 4]> = visible_rows(client, WITHOUT_POLICY).await?;
    let is_read = |[_, name, _, must_be_named]: &[String; 4]| must_be_named == "f" || names_table(&bound.sql, name);
    let Some([table, _, role, _]) = tables.into_iter().find(is_read) else { return Ok(None) };
    Ok(applies(client, bound).await?.then(|| {
        format!("row-level security hides all rows of {table}, because no policy for SELECT covers the role {role}")
    }))
}

/// With `row_security` off, the server refuses exactly those queries to which it would apply.
async fn applies(client: &Client, bound: &BoundQuery) -> Result<bool, Error> {
    client.batch_execute("SAVEPOINT policies; SET LOCAL row_security = off").await?;
    let prepared = client.prepare_typed(&bound.sql, &vec![Type::TEXT; bound.values.len()]).await;
    client.batch_execute("ROLLBACK TO policies; RELEASE policies").await?;
    match prepared {
        Ok(_) => Ok(false),
        Err(error) if error.code() == Some(&SqlState::INSUFFICIENT_PRIVILEGE) => Ok(true),
        Err(error) => Err(error),
    }
}

/// True if the name stands where a table can, and not only as an alias or in a string.
fn names_table(sql: &str, name: &str) -> bool {
    let (sql, name) = (sql.to_lowercase().replace('"', ""), name.to_lowercase());
    sql.match_indices(&name).any(|(at, _)| {
        let (before, after) = (sql.get(..at).unwrap_or_default(), sql.get(at + name.len()..).unwrap_or_default());
        let before = before.strip_suffix('.').map_or(before, |schema| schema.trim_end_matches(is_in_word));
        let previous = before.trim_end().rsplit(|one| !is_in_word(one)).next().unwrap_or_default();
        !before.ends_with(is_in_word)
            && !after.starts_with(|one| is_in_word(one) || one == '.')
            && (before.trim_end().ends_with([',', '(']) || ["from", "join", "only", "table"].contains(&previous))
    })
}
