//! Dates and times in a partner's notation. The host has applied the time zone already.

/// Writes a date, or a time in RFC 3339, by a format with `%Y`, `%y`, `%m`, `%d`, `%j`, `%H`, `%M`, `%S` and `%%`.
pub fn format_time(time: &str, format: &str) -> Result<String, String> {
    let digits = |at: usize, length: usize| {
        let part = time.get(at..at + length).filter(|part| part.bytes().all(|byte| byte.is_ascii_digit()));
        part.filter(|_| time.get(4..5) == Some("-")).ok_or("it is not a date or time like 2026-03-02T08:15:00")
    };
    let (mut written, mut characters) = (String::new(), format.chars());
    while let Some(character) = characters.next() {
        if character != '%' {
            written.push(character);
            continue;
        }
        match characters.next() {
            Some('Y') => written += digits(0, 4)?,
            Some('y') => written += digits(2, 2)?,
            Some('m') => written += digits(5, 2)?,
            Some('d') => written += digits(8, 2)?,
            Some('H') => written += digits(11, 2)?,
            Some('M') => written += digits(14, 2)?,
            Some('S') => written += digits(17, 2)?,
            Some('j') => written += &format!("{:03}", day_of_year([digits(0, 4)?, digits(5, 2)?, digits(8, 2)?])),
            Some('%') => written.push('%'),
            _ => return Err(CODES.to_owned()),
        }
    }
    if format.contains('%') { Ok(written) } else { Err(CODES.to_owned()) }
}

const CODES: &str = "write the format with %Y, %y, %m, %d, %j, %H, %M and %S";

fn day_of_year(date: [&str; 3]) -> usize {
    let [year, month, day] = date.map(|digits| digits.parse::<usize>().unwrap_or_default());
    let february = 28 + usize::from(year % 4 == 0 && (year % 100 != 0 || year % 400 == 0));
    [0, 31, february, 31, 30, 31, 30, 31, 31, 30, 31, 30].iter().take(month).sum::<usize>() + day
}
