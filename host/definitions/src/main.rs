//! Prints the script for `make prepare`, which needs a complete database before the host can be compiled.

use std::path::Path;
use std::process::ExitCode;

#[expect(clippy::print_stdout, clippy::print_stderr, reason = "printing is this program's job")]
fn main() -> ExitCode {
    match waybill_definitions::script(Path::new("sql")) {
        Ok(script) => {
            print!("{script}");
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}
