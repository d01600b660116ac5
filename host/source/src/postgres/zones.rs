//! Finds a column without a time zone that a query compares with one of the host's times.
//!
//! PostgreSQL takes its values for times in the session's zone. If they are in a zone that is behind that one, a new row
//! seems older than it is, and falls into a period that has been sent.

use tokio_postgres::{Client, Error};
use waybill_rules::schedule::PERIOD;

use super::catalog::visible_rows;
use crate::query::{BoundQuery, is_in_word, is_time};

/// Preparing the query has locked its tables.
const WITHOUT_ZONE: &str = "SELECT DISTINCT attname, current_setting('timezone') FROM pg_locks JOIN pg_attribute ON attrelid = relation \
    WHERE pid = pg_backend_pid() AND atttypid = 'timestamp'::regtype \
      AND (SELECT NOT ARRAY[setting, reset_val] <@ '{UTC,Etc/UTC,GMT}' FROM pg_settings WHERE name = 'TimeZone') ORDER BY 1";
/// The columns whose default is the current time in a named zone that is behind the session's at some time of the year.
/// The query may mean any column of that name, so all of them must be like that.
const FILLED_BEHIND: &str = "
    SELECT attname, min(zone), current_setting('timezone')
    FROM pg_locks JOIN pg_class ON pg_class.oid = relation JOIN pg_attribute ON attrelid = relation
    LEFT JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum),
         substring(regexp_replace(pg_get_expr(adbin, adrelid), 'CURRENT_TIME[A-Z]*|now[(][)]', 'NOW')
                   FROM '^(?:timezone[(]|[(]NOW AT TIME ZONE )''([^'']+)''::text(?:, NOW)?[)]$') AS zone
    WHERE pid = pg_backend_pid() AND relkind NOT IN ('i', 'I')
    GROUP BY attname
    HAVING bool_and(atttypid = 'timestamp'::regtype AND zone IS NOT NULL AND EXISTS (
        SELECT FROM generate_series(statement_timestamp(), statement_timestamp() + interval '1 year', interval '1 month') AS moment
        WHERE moment AT TIME ZONE zone < moment::timestamp
    ))";

/// A warning if a prepared query seems to compare one of the host's times with a column that has no zone.
pub(super) async fn warning(client: &Client, bound: &BoundQuery) -> Result<Option<String>, Error> {
    let sql = bound.sql.to_lowercase();
    if !bound.names.iter().any(|name| is_time(name)) || sql.contains("at time zone") {
        return Ok(None);
    }
    let columns: Vec<[String; 2]> = visible_rows(client, WITHOUT_ZONE).await?;
    let compared: Vec<_> = sql.split(|one| !is_in_word(one)).skip_while(|word| *word != "where").collect();
    Ok(columns.iter().find(|[name, _]| compared.contains(&name.to_lowercase().as_str())).map(|[name, zone]| {
        format!(
            "Its column {name} has no time zone, and is compared as a time in {zone}. If it contains times in another \
             zone, rows are missed. Name its zone in the query, as in `{name} AT TIME ZONE 'UTC'`."
        )
    }))
}

/// Says why each period of a prepared query would miss rows, if the catalog shows that.
pub(super) async fn certain_gap(client: &Client, bound: &BoundQuery) -> Result<Option<String>, Error> {
    let Some(column) = column_after_start(bound) else { return Ok(None) };
    let columns: Vec<[String; 3]> = visible_rows(client, FILLED_BEHIND).await?;
    Ok(columns.iter().find(|[name, ..]| name.eq_ignore_ascii_case(&column)).map(|[name, filled, compared]| {
        format!(
            "its column {name} is filled with times in {filled}, but would be compared as a time in {compared}, so \
             the rows that are added just after each run would be in no file; compare `{name} AT TIME ZONE \
             '{filled}'` with the period instead"
        )
    }))
}

/// The column in `column >= :period_start::timestamptz`, unless either side has a calculation.
fn column_after_start(bound: &BoundQuery) -> Option<String> {
    let [start, _] = PERIOD;
    let number = bound.names.iter().position(|name| name == start)? + 1;
    let sql = bound.sql.to_lowercase();
    let (before, after) = sql.split_once(&format!("${number}::timestamp"))?;
    let before = [">=", ">", "between"].iter().find_map(|operator| before.trim_end().strip_suffix(operator))?;
    let (rest, column) = before.trim_end().rsplit_once(char::is_whitespace)?;
    let next = after.strip_prefix("tz").unwrap_or(after).split_whitespace().next();
    let is_alone = ["where", "and"].contains(&rest.split_whitespace().next_back()?)
        && next.is_none_or(|word| ["and", "order", "group", ")"].contains(&word));
    let name = column.rsplit('.').next()?.trim_matches(['(', '"']);
    is_alone.then(|| name.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_plain_comparison_with_the_start_of_the_period_names_its_column() {
        for (condition, expected) in [
            ("at >= $2::timestamptz AND at < $3::timestamptz", Some("at")),
            ("id = $1 AND p.\"At\">$2::timestamp", Some("at")),
            ("at BETWEEN $2::timestamptz AND $3::timestamptz", Some("at")),
            ("at >= $2::timestamptz - interval '1 day'", None),
            ("at >= $2::timestamptz AT TIME ZONE 'UTC'", None),
            ("at AT TIME ZONE zone >= $2::timestamptz", None),
            ("shift + at >= $2::timestamptz", None),
            ("at < $3::timestamptz", None),
        ] {
            let names = ["tenant", "period_start", "period_end"].map(str::to_owned).into();
            let bound =
                BoundQuery { sql: format!("SELECT 1 FROM p WHERE {condition}"), names, ..BoundQuery::default() };
            assert_eq!(column_after_start(&bound).as_deref(), expected, "{condition}");
        }
    }
}
