//! Extracts the file, line and reason from a compiler's output, most of which is about the compiler itself.

use crate::cli::plugin::template::Language;

/// Returns the reason alone, or the whole output if no reason is found in it. rustc's output is kept whole.
pub(super) fn reason(language: Language, said: &str) -> String {
    let found = match language {
        Language::Rust => said.to_owned(),
        Language::Javascript | Language::Typescript => of_javascript(said),
        Language::Python => of_python(said),
    };
    if found.trim().is_empty() { said.to_owned() } else { found }
}

fn of_python(said: &str) -> String {
    let before = |text: &str, end: &str| text.split(end).next().unwrap_or_default().to_owned();
    let reason = before(&before(said, "Stack backtrace:"), "Caused by:");
    // The compiler is itself a Python program, whose own error wraps the plugin's.
    let reason = reason.split_once("AssertionError: ").map_or(reason.as_str(), |(_, guests)| guests);
    let mut is_ours = false;
    let authors = reason.lines().filter(|line| {
        // A frame's source lines are indented further than its first line.
        is_ours = line.contains("File \"/2/waybill_") || (is_ours && line.starts_with("    "));
        !is_ours
    });
    // The sources and the packages are mounted under names of the compiler's.
    authors
        .collect::<Vec<_>>()
        .join("\n")
        .replace("File \"/0/", "File \"")
        .replace("File \"/1/", "File \"")
        .trim_end()
        .to_owned()
}

/// The line that the script for JavaScript prints between the reason and the compiler's own output.
pub(super) const JAVASCRIPT_WHOLE: &str = "The compiler's full output:";

fn of_javascript(said: &str) -> String {
    said.split_once(JAVASCRIPT_WHOLE).map_or(said, |(reason, _)| reason.trim_end()).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    const STACK: &str = "\nCaused by:\n    SomeError\nStack backtrace:\n   0: <anyhow::Error>::msg\n   1: _start\n             at ./csu/libc-start.c:360:3";

    #[test]
    fn only_the_plugins_own_error_is_kept_of_the_python_compilers_output() {
        let said = |guests: &str| {
            format!(
                "Traceback (most recent call last):\n  File \"<string>\", line 1, in <module>\nAssertionError: {guests}{STACK}"
            )
        };
        let syntax =
            "  File \"/0/builder.py\", line 243\n    def broken(:\n               ^\nSyntaxError: invalid syntax";
        assert_eq!(reason(Language::Python, &said(syntax)), syntax.replace("/0/", ""));
        let import = "ModuleNotFoundError: No module named 'requests'";
        let ours = "  File \"/2/waybill_entry.py\", line 9, in start\n    __import__(module)\n    ~~~^^^";
        assert_eq!(reason(Language::Python, &said(&format!("{ours}\n{import}"))), import);
        assert_eq!(reason(Language::Python, "killed"), "killed");
        assert_eq!(reason(Language::Python, "Stack backtrace:\n 0: x"), "Stack backtrace:\n 0: x");
    }

    #[test]
    fn of_a_javascript_compiler_the_frames_are_left_out() {
        let thrown = "Error: no amount\n  in builder.js:3";
        let said = format!("{thrown}\n{JAVASCRIPT_WHOLE}\nError: Failed to initialize\n    at componentize");
        assert_eq!(reason(Language::Javascript, &said), thrown);
        assert_eq!(reason(Language::Javascript, "killed"), "killed");
        assert_eq!(reason(Language::Rust, "error\n   at x"), "error\n   at x");
    }
}
