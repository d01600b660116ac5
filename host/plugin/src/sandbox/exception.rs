//! Reorders the last error that a plugin logged, so that the exception comes first and its stack frames follow.

/// The first line of a Python traceback, which lists the innermost frame and the exception last.
const TRACEBACK: &str = "Traceback (most recent call last):";
/// The number of frames that are kept, innermost first.
const FRAMES: usize = 6;
/// What JavaScript's engine prints if a call's promise is pending and nothing is left to run.
const STALLED: &str = "event loop error, but no exception is pending";

pub(crate) fn exception_first(logged: &str) -> String {
    if logged.contains(STALLED) {
        return "it waits for a promise that nothing can settle; look for a callback or an event that never comes"
            .to_owned();
    }
    let lines: Vec<&str> = logged.lines().map(str::trim_end).filter(|line| !line.is_empty()).collect();
    let Some(stack) = lines.iter().rposition(|line| *line == TRACEBACK) else {
        return without_engine(&lines).take(1 + FRAMES).collect::<Vec<_>>().join("\n");
    };
    let stack = lines.get(stack + 1..).unwrap_or_default();
    let exception = stack.iter().position(|line| !line.starts_with(' ')).unwrap_or(stack.len());
    let (frames, exception) = stack.split_at(exception);
    let frames = frames.iter().rev().filter(|line| line.trim_start().starts_with("File "));
    let reordered = exception.iter().chain(frames.take(FRAMES)).copied().collect::<Vec<_>>().join("\n");
    // The compiler mounts the sources under `/0/`.
    reordered.replace("File \"/0/", "File \"")
}

/// Leaves out what JavaScript's engine prints of itself as it aborts. If the plugin has logged the exception with its own
/// frames before that, nothing else is kept.
fn without_engine<'a>(lines: &[&'a str]) -> impl Iterator<Item = &'a str> {
    let is_frame = |line: &&str| line.contains('@') && line.ends_with(|last: char| last.is_ascii_digit());
    let before_stack = lines.iter().position(|line| *line == "Stack:").and_then(|stack| lines.get(..stack));
    let own = before_stack.and_then(|before| before.iter().rposition(is_frame)).map_or(lines.len(), |last| last + 1);
    let is_engines =
        |line: &str| line == "Stack:" || line.contains("/initializer.js:") || line.ends_with("to mozalloc_abort");
    lines.iter().copied().take(own).filter(move |line| !is_engines(line))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plg_07_the_exception_comes_before_its_stack_in_every_language() {
        let python = "Traceback (most recent call last):\n  File \"/0/builder.py\", line 9, in build\n    rows = pick(job)\n  File \"builder.py\", line 21, in pick\n    {}[\"a\"]\n    ~~^^^^^\nKeyError: 'a'";
        let shown = "KeyError: 'a'\n  File \"builder.py\", line 21, in pick\n  File \"builder.py\", line 9, in build";
        assert_eq!(exception_first(python), shown);
        let caught =
            format!("{python}\n\nDuring handling of the above exception, another exception occurred:\n\n{python}");
        assert_eq!(exception_first(&caught.replace("'a'", "'b'")), shown.replace("'a'", "'b'"));
        let javascript = "TypeError: rows is undefined\npick@builder.js:21:5\nbuild@builder.js:9:12\n";
        assert_eq!(exception_first(javascript), javascript.trim_end());
        let engine =
            "no BigInt\nStack:\n  toUint64@/tmp/1/initializer.js:21:27\nRedirecting call to abort() to mozalloc_abort";
        assert_eq!(exception_first(&format!("{javascript}{engine}")), javascript.trim_end());
        assert_eq!(exception_first(engine), "no BigInt");
        let rust = "the plugin panicked at src/lib.rs:7: no amount";
        assert_eq!(exception_first(rust), rust);
    }

    #[test]
    fn plg_07_of_a_long_stack_the_frames_next_to_the_exception_are_kept() {
        let frame = |number: usize| format!("  File \"builder.py\", line {number}, in again");
        let frames = (0..100).map(frame).collect::<Vec<_>>().join("\n");
        let shown = exception_first(&format!("{TRACEBACK}\n{frames}\nRecursionError: too deep"));
        assert!(shown.starts_with(&format!("RecursionError: too deep\n{}", frame(99))), "{shown}");
        assert_eq!(shown.lines().count(), 1 + FRAMES);
    }
}
