//! `native DATABASE QUERY` prints seconds and bytes; `calls BUNDLE CACHE` prints the median and p99 in milliseconds.

mod calls;
mod native;
#[path = "../../../plugins/builders/csv-builder/src/options.rs"]
#[expect(dead_code, reason = "no host asks for its declarations here")]
mod options;
#[expect(dead_code, reason = "the benchmark labels no rows")]
#[path = "../../../plugins/builders/csv-builder/src/table.rs"]
mod table;

#[tokio::main]
#[allow(clippy::print_stdout, reason = "the figures")]
async fn main() -> anyhow::Result<()> {
    let arguments: Vec<String> = std::env::args().collect();
    let spool = waybill_spool::Spool::open("spool".as_ref())?;
    // In a task, as an attempt is.
    let figures = match <[String; 4]>::try_from(arguments) {
        Ok([_, what, database, query]) if what == "native" => tokio::spawn(native::build(spool, database, query)),
        Ok([_, what, bundle, cache]) if what == "calls" => tokio::spawn(calls::measure(spool, bundle, cache)),
        _ => anyhow::bail!("`make bench` runs this"),
    };
    println!("{}", figures.await??);
    Ok(())
}
