//! Builds the files of a set, and compares their names and contents with what the case expects.

use tokio_util::sync::CancellationToken;
use uuid::Uuid;
use waybill_plugin::{BuiltSet, CallError, Destination, OutgoingFile, SetOptions, build_set};

use super::report::Check;
use super::runner::{self, CaseRunner};
use super::{RehearsalError, golden};

/// Returns the set if it could be built.
pub(super) async fn check(
    runner: &CaseRunner,
    destination: &Destination,
    bless: bool,
    checks: &mut Vec<Check>,
) -> Result<Option<BuiltSet>, RehearsalError> {
    let set = match build(runner, destination, runner::FIRST_ATTEMPT).await {
        Ok(set) => set,
        Err(error) => {
            checks.push(Check::bad("build", error.with_places()));
            return Ok(None);
        }
    };
    for file in &set.members {
        let rows = file.rows.map_or_default(|rows| format!("{rows} rows, "));
        checks.push(Check::good("build", format!("{}: {rows}{} bytes", name(file), file.content.bytes())));
    }
    checks.push(repeatable(runner, destination, &set).await?);
    let (built, expected): (Vec<&str>, Vec<&str>) =
        (set.members.iter().map(name).collect(), runner.case.members.iter().map(|one| one.name.as_str()).collect());
    checks.push(if expected.is_empty() {
        Check::good("members", format!("{}; the case does not check them", built.join(", ")))
    } else if built == expected {
        Check::good("members", format!("{}, as expected", built.join(", ")))
    } else {
        Check::bad("members", format!("the set has {}, but the case expects {}", built.join(", "), expected.join(", ")))
    });
    for expected in &runner.case.members {
        if let Some((golden, file)) =
            expected.golden.as_ref().zip(set.members.iter().find(|one| name(one) == expected.name))
        {
            let content = golden::bytes(&file.content).await?;
            checks.push(golden::compare("golden file", &expected.name, golden, &content, bless)?);
        }
    }
    Ok(Some(set))
}

fn name(file: &OutgoingFile) -> &str {
    file.name.as_deref().unwrap_or_default()
}

pub(super) async fn build(
    runner: &CaseRunner,
    destination: &Destination,
    attempt: Uuid,
) -> Result<BuiltSet, CallError> {
    let options = SetOptions { limit_bytes: runner.bundle.manifest.limits.output_bytes(), keeps_content: true };
    let job = runner::job(&runner.case, attempt);
    build_set(&runner.bundle, destination, &job, &runner.spool, options, &CancellationToken::new()).await
}

/// Checks that another attempt builds the same files from the same rows.
async fn repeatable(runner: &CaseRunner, destination: &Destination, first: &BuiltSet) -> Result<Check, RehearsalError> {
    const NAME: &str = "repeatable";
    if !runner.case.repeatable {
        return Ok(Check::good(NAME, "not checked: repeatable = false".to_owned()));
    }
    let second = match build(runner, destination, Uuid::new_v4()).await {
        Ok(second) => second,
        Err(error) => return Ok(Check::bad(NAME, format!("the second build failed: {}", error.with_places()))),
    };
    let pairs = || first.members.iter().zip(&second.members);
    // Encrypted or signed bytes differ every time, and so does a list of their checksums.
    let lists_differ = pairs().any(|(one, other)| one.rows.is_some() && one.file.sha256() != other.file.sha256());
    let mut compared = pairs().filter(|(one, _)| one.rows.is_some() || !lists_differ);
    let Some((one, other)) = compared.find(|(one, other)| one.content.sha256() != other.content.sha256()) else {
        return Ok(Check::good(NAME, "two attempts build the same files".to_owned()));
    };
    let differ = golden::difference(&golden::bytes(&one.content).await?, &golden::bytes(&other.content).await?);
    Ok(Check::bad(
        NAME,
        format!(
            "two attempts built {} differently from the same rows: they differ {differ}; if that is intended, set repeatable = false",
            name(one)
        ),
    ))
}
