//! Runs the driver's own statements about the server. Their values are texts, and a null is an empty one.

use tokio_postgres::{Client, Error, SimpleQueryMessage};

async fn rows<const N: usize>(client: &Client, sql: &str) -> Result<Vec<[String; N]>, Error> {
    let answers = client.simple_query(sql).await?;
    let rows = answers.iter().filter_map(|one| if let SimpleQueryMessage::Row(row) = one { Some(row) } else { None });
    Ok(rows
        .map(|row| std::array::from_fn(|at| row.try_get(at).ok().flatten().unwrap_or_default().to_owned()))
        .collect())
}

pub(super) async fn first_row<const N: usize>(client: &Client, sql: &str) -> Result<[String; N], Error> {
    Ok(rows(client, sql).await?.into_iter().next().unwrap_or_else(|| std::array::from_fn(|_| String::new())))
}

/// There are no rows if the role may not read that part of the catalog. The transaction goes on in that case too.
pub(super) async fn visible_rows<const N: usize>(client: &Client, sql: &str) -> Result<Vec<[String; N]>, Error> {
    match rows(client, &format!("SAVEPOINT catalog; {sql}; RELEASE catalog")).await {
        Ok(rows) => Ok(rows),
        Err(_) => client.batch_execute("ROLLBACK TO catalog; RELEASE catalog").await.map(|()| Vec::new()),
    }
}
