use waybill_guest::testing::job;

use super::*;
use crate::number::Number;

/// `a` to `d` are -12.50, 0.00, 9.00 and 100.00 from a numeric column, and the `amount`s of `rows` in another order.
/// `u`, `v` and `z` are 9.00, 100.00 and 0.00 from a column without a type, as is each row's `untyped`.
/// The settings `time-zone` and `local-time` are also given to the job as the host gives them.
fn rendered(settings: &[(&str, &str)], template: &str) -> Result<String, String> {
    let (numeric, untyped) = (|text| Number::of_column(text, text), |text| Number::or_text(text, text));
    let row = |(amount, code): (&'static str, &str)| {
        context! { amount => numeric(amount), untyped => untyped(amount), code => code }
    };
    let values = context! {
        a => numeric("-12.50"), b => numeric("0.00"), c => numeric("9.00"), d => numeric("100.00"),
        nan => numeric("NaN"), missing => Value::from(()),
        u => untyped("9.00"), v => untyped("100.00"), z => untyped("0.00"),
        rows => Value::from_iter([("100.00", "9"), ("9.00", "10"), ("-12.50", "9"), ("9.0", "10"), ("0.00", "9")].map(row)),
    };
    let (mut job, mut file) = (job(settings), Vec::new());
    job.extra.clone_from(&job.settings);
    let reason = |failure: Failure| failure.reason().to_owned();
    let format = Format::read(&job).map_err(reason)?;
    let mut lines = Lines::new(&job, Charset::Utf8, &format, &mut file).map_err(reason)?;
    let program = compile(template).map_err(reason)?;
    let environment = environment(&job, format, template).map_err(reason)?;
    program.render(&environment, values, &mut lines).map_err(|error| described(&error))?;
    lines.finish().map_err(reason)?;
    Ok(String::from_utf8(file).unwrap())
}

/// Each line is `TEMPLATE => FILE` or `TEMPLATE fails: PART OF THE MESSAGE`. A template without braces is one expression.
fn check(settings: &[(&str, &str)], cases: &str) {
    let mut wrong = Vec::new();
    for case in cases.lines().map(str::trim).filter(|case| !case.is_empty()) {
        let (failure, file) = (case.split_once(" fails: "), case.split_once(" => "));
        let (template, expected) = failure.or(file).unwrap();
        let is_whole = template.contains("{{") || template.contains("{%");
        match rendered(settings, &if is_whole { template.to_owned() } else { format!("{{{{ {template} }}}}") }) {
            Ok(got) if failure.is_none() && got == expected => {}
            Err(why) if failure.is_some() && why.contains(expected) => {}
            other => wrong.push(format!("{case}\n    gave {other:?}")),
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

const TEXT: &[(&str, &str)] = &[("format", "text")];

#[test]
fn comparisons_go_by_value() {
    check(
        TEXT,
        r#"
        {% for n in [a, b, c, d] %}{{ "C" if n > 0 else "D" }}{{ "c" if 0 < n else "d" }}{% endfor %} => DdDdCcCc
        {{ c < d }} {{ d <= c }} {{ c >= 9 }} {{ a < -12.49 }} {{ c > "10" }} => true false true true false
        {{ b == 0 }} {{ 0 != b }} {{ c == "9.00" }} {{ c == "" }} {{ c == none }} {{ a == -12.5 }} => true false true false false true
        {{ 0 < c < 10 }} {{ 0 < d < 10 }} {{ 0 < a < 10 }} {{ 1 < c not in [9] }} {{ c not in [1] != 5 }} => true false false false true
        {{ c in [1, 9] }} {{ 9 in [c] }} {{ c not in [9] }} {{ c in {9: 1} }} {{ "." in c }} => true true false true true
        {{ [c, 1] == [9, 1] }} {{ [c, 1] < [10, 0] }} {{ {"x": c} == {"x": 9} }} => true true true
        {{ {9: "nine"}[c] }} {{ {"9.00": "nine"}[c] }} {{ ["x", "y"][b] }} => nine nine x
        {{ rows | sum("amount") > 99 }} {{ (c | decimal) > (d | decimal) }} {{ (a | fit(9)) > 0 }} => true false false
        {{ c is gt 10 }} {{ c is eq 9 }} {{ c is in [9] }} {{ c is odd }} {{ d is even }} {{ a is even }} => false true true true true false
        {{ a is divisibleby 2.5 }} {{ c is number }} {{ c is string }} {{ c is integer }} {{ 4 is divisibleby 2 }} => true true false false true
        {{ missing > 0 }} {{ missing > c }} {{ nan == "NaN" }} {{ "9" > "10" }} {{ 7 / 2 > 3 }} => false false true true true
        {% set big = "99999999999999999999999999999999999999" | decimal %}{{ big > c }} {{ a > -big }} => true true
        missing < 0 fails: is not none
        nan > 0 fails: not a number
        c > "many" fails: not a number
        c > 1 / 3 fails: not exact
        c == 0.1 + 0.2 fails: not exact
        c > nothing fails: undefined
        "#,
    );
}

#[test]
fn days_and_working_days_are_added() {
    check(
        TEXT,
        r#"
        "2026-12-26T09:15:00+01:00" | add_days(-1) => 2026-12-25T09:15:00
        "2026-12-26" | add_working_days(c) | date("%d%m%y") => 070127
        {{ "2026-12-26" is working_day }} {{ "2026-12-25" | add_working_days(0) }} => false 2026-12-25
        "2026-12-26" | add_days(a) fails: whole number
        missing | add_days(1) fails: not a date
        "#,
    );
}

const BERLIN: &[(&str, &str)] =
    &[("format", "text"), ("time-zone", "Europe/Berlin"), ("local-time", "2026-03-02T09:15:00+01:00")];
const NEW_YORK: &[(&str, &str)] =
    &[("format", "text"), ("time-zone", "America/New_York"), ("local-time", "2026-03-02T03:15:00-05:00")];

#[test]
fn a_time_in_utc_is_read_in_the_destinations_zone_unless_another_is_named() {
    check(
        BERLIN,
        r#"
        "2027-01-31T23:00:00.250000Z" | date("%Y-%m-%d %H:%M:%S.%3f %s") => 2027-02-01 00:00:00.250 1801436400
        {{ "2027-07-31 22:00+00" | date("%d %H") }} {{ "2027-01-31T23 00 00.000000Z" | date("%d %H") }} => 01 00 01 00
        "2027-03-26T23:00:00.000000Z" | add_days(2) => 2027-03-29T00:00:00.000000
        {{ "2027-01-31T23:00:00Z" is working_day }} {{ "2027-01-31T23:00:00Z" is working_day(zone="UTC") }} => true false
        "2027-01-31T23:00:00Z" | add_working_days(1) | date("%d") => 02
        "2027-01-31T23:00:00Z" | add_working_days(1, zone="UTC") | date("%d %H") => 01 23
        "2027-01-31T23:00:00+01:00" | date("%d %H:%M", zone="Asia/Kolkata") => 01 03:30
        {{ "2027-01-31T23:00:00-05:00" | date("%d %H") }} {{ "2027-01-31T23:00:00" | date("%d %H") }} => 31 23 31 23
        {{ "2027-01-31" | date("%d", zone="UTC") }} {{ "9999-12-31T23:59:59Z" | date("%Y%m%d") }} => 31 99991231
        "9999-06-30T23:59:59Z" | date("%Y%m%d", zone="Europe/Berlin") => 99990630
        "2027-01-31T23:00:00" | date("%d", zone="UTC") fails: has no offset
        "2027-01-31T23:00:00Z" | date("%d", zone="Berlin") fails: no time zone "Berlin"
        "2027-01-31T23:00:00Z" | date("%d", tz="UTC") fails: tz
        "#,
    );
    check(
        &[BERLIN, &[("column_zone", "UTC")]].concat(),
        r#"{{ "2027-01-31T23:00:00Z" | date("%d %H") }}Z {{ "2027-02-01T00:00:00+01:00" | date("%d %H") }} => 31 23Z 01 00"#,
    );
    check(&[BERLIN, &[("column_zone", "Mars")]].concat(), "1 fails: column_zone");
    check(
        &[("format", "text"), ("time-zone", "Europe/Berlin"), ("local-time", "2026-03-02T10:15:00+02:00")],
        r#""2027-01-31T23:00:00Z" | date("%d") fails: other rules for Europe/Berlin"#,
    );
}

#[test]
fn a_time_that_is_labeled_as_utc_stays_in_utc_or_fails() {
    let cases = r#"
        AT | date("%dT%H:%M:%SZ") => 31T23:00:00Z
        {{ AT | date("%H:%M:%S.000Z") }} {{ AT | date("%H%M+0000") }} {{ AT | date("%H:%M+00:00") }} => 23:00:00.000Z 2300+0000 23:00+00:00
        {{ AT | date("%H UTC") }} {{ AT | date("%HGMT") }} {{ AT | date("%Y%m%dZ") }} => 23 UTC 23GMT 20270131Z
        "2027-02-01T00:00:00+01:00" | date("%dT%H:%MZ") => 31T23:00Z
        {{ AT | date("%H:%M") }}Z fails: zone="UTC" or zone="Europe/Berlin"
        AT | date("%H:%M") ~ "Z" fails: labels a time as UTC
        {{ AT | date("%d") }}T{{ AT | date("%H:%MZ") }} fails: labels a time as UTC
        AT | add_days(1) | date("%H:%MZ") fails: labels a time as UTC
        <Time zone="UTC">{{ AT | date("%H") }}</Time> fails: labels a time as UTC
        "createdUtc": {{ AT | date("%H") }} fails: labels a time as UTC
        DTM*{{ AT | date("%H%M") }}*UT~ fails: labels a time as UTC
        {{ AT | date("%H") }}?+00:303' fails: labels a time as UTC
        {{ AT | date("%Y") }} {{ AT | date("%s") }} UTC => 2027 1801436400 UTC
        {{ AT | date("%H", zone="UTC") }}Z {{ AT | date("%H", zone="Europe/Berlin") }} => 23Z 00
        {# UTC #}{{ AT | date("%H", zone="UTC") }} OUTCOME A-Z *ZZ* {{ {"Ż": "Z"}["Ż"] }} {{ AT | date("%H GMT+1") }} => 23 OUTCOME A-Z *ZZ* Z 00 GMT+1
        "#;
    check(BERLIN, &cases.replace("AT ", r#""2027-01-31T23:00:00Z" "#));
    check(TEXT, r#"{{ "2027-01-31T23:00:00Z" | date("%H") }}Z => 23Z"#);
}

#[test]
fn midnight_in_utc_never_becomes_the_day_before_unless_the_zone_is_named() {
    check(
        NEW_YORK,
        r#"
        "2027-02-01T00:00:00.000000Z" | date("%d") fails: midnight in UTC
        "2027-02-01T00:00:00Z" | add_days(1) fails: midnight in UTC
        "2027-02-01T00:00:00Z" is working_day fails: midnight in UTC
        "2027-02-01T00:00:00Z" | date("%d", zone="UTC") => 01
        "2027-02-01T00:00:00Z" | date("%d", zone="America/New_York") => 31
        "2027-02-01T00:00:00.000001Z" | date("%d") => 31
        "0001-01-01T00:00:00Z" | date("%Y%m%d") => 00010101
        "#,
    );
    check(&[NEW_YORK, &[("column_zone", "America/New_York")]].concat(), r#""2027-02-01T00:00:00Z" | date("%d") => 31"#);
    check(BERLIN, r#""2027-02-01T00:00:00Z" | date("%d %H") => 01 01"#);
}

#[test]
fn a_padded_field_takes_a_character_of_several_bytes_only_if_the_settings_say_how_to_count() {
    check(
        TEXT,
        r#"
        "Zoë" | left(4) fails: "count"
        "Zoë" | right(4) fails: "count"
        "%-3.3s" | format("Zoë") fails: pad with `left`
        {{ "Zoë" | fit(3) }} {{ "Zoë" | cut(2) | left(3) }}{{ "%5s" | format("Zoë") }} => Zoë Zo  Zoë
        "#,
    );
    check(&[("format", "text"), ("record_length", "3")], r#""Zoë" fails: "count""#);
    check(&[("format", "xml")], r#"{{ "Zoë" | left(4) }}. => Zoë ."#);
    check(
        &[("format", "text"), ("count", "characters"), ("record_length", "9")],
        r#"{{ "Zoë" | left(4) }}.{{ "Zoë" | right(4) }} => Zoë . Zoë"#,
    );
    check(&[("format", "text"), ("encoding", "latin1")], r#""%9s" | format("Zoë") fails: pad with `left`"#);
    check(
        &[("format", "text"), ("count", "bytes"), ("record_length", "9")],
        r#"
        {{ "Zoë" | right(5) }}{{ "Zoë" | cut(3) | left(3) }}. =>  ZoëZo .
        "Zoë" | fit(3) fails: has 4 bytes
        "#,
    );
}

#[test]
fn a_zero_is_neither_true_nor_false() {
    check(
        TEXT,
        r#"
        {{ "y" if a }}{{ "y" if not c else "n" }}{{ missing or "-" }} => yn-
        {{ b or 0 }} {{ b or "0.00" }} {{ b | default(0, true) }} {{ b | default("-") }} => 0.00 0.00 0.00 0.00
        {% for n in [missing, b, c] %}{{ "y" if n and n > 0 and true else "n" }}{% endfor %} => nny
        {% if b %}{% endif %} fails: write `!= 0` or `is not none`
        {% for n in [b] if n %}{% endfor %} fails: is zero
        not b fails: is zero
        b or "-" fails: is zero
        b and b >= 0 fails: is zero
        b | bool fails: is zero
        b | default("-", true) fails: is zero
        rows | selectattr("amount") | count fails: is zero
        [b] | reject | count fails: is zero
        "y" if z fails: is zero
        "#,
    );
}

#[test]
fn arithmetic_is_exact_or_fails() {
    check(
        TEXT,
        r#"
        {{ a + c }} {{ 1 - c }} {{ c * 2 }} {{ 2 * c }} {{ c * 1.19 }} {{ -a }} {{ a | abs }} => -3.50 -8.00 18.00 18.00 10.7100 12.50 12.50
        {{ c / 8 }} {{ d / a }} {{ a // 2 }} {{ a % 2 }} {{ a ** 2 }} {{ c | int }} {{ -3 | abs }} => 1.125 -8.00 -7 1.50 156.2500 9 3
        {% set n = namespace(sum=0) %}{% for r in rows %}{% set n.sum = n.sum + r.amount %}{% endfor %}{{ n.sum }} => 105.50
        c * (1 / 7) fails: not exact
        (100000000000000001 / 1) | decimal fails: not exact
        d / c fails: would have to be rounded
        c % 0 fails: divisor is zero
        c ** 0.5 fails: exponent
        d ** 30 fails: 38 digits
        c + missing fails: is missing
        c + "1" fails: write `~`
        a | int fails: round it in the query
        a | round fails: round in the query
        a | float fails: write `| decimal`
        "%.2f" | format(a) fails: decimal(2)
        "%d" | format(c) fails: decimal(2)
        "#,
    );
}

#[test]
fn lists_are_ordered_by_value() {
    check(
        TEXT,
        r#"
        rows | map(attribute="amount") | sort | join(" ") => -12.50 0.00 9.00 9.0 100.00
        rows | sort(attribute="amount", reverse=true) | join(" ", attribute="amount") => 100.00 9.00 9.0 0.00 -12.50
        rows | sort(attribute="code,amount") | join(" ", attribute="amount") => 9.00 9.0 -12.50 0.00 100.00
        {{ (rows | max(attribute="amount")).amount }} {{ [a, 0] | max }} {{ [c, 10, d] | min }} {{ [] | max is undefined }} => 100.00 0 9.00 true
        {{ rows | unique(attribute="amount") | count }} {{ [c, 9] | unique | count }} => 4 1
        {% for n, list in rows | groupby("amount") %}{{ n }}:{{ list | count }};{% endfor %} => -12.50:1;0.00:1;9.00:2;100.00:1;
        {% for g in rows | groupby(attribute="code") %}{{ g.grouper }}:{{ g.list | sum("amount") }};{% endfor %} => 10:18.00;9:87.50;
        {% for k, n in {"x": d, "y": c, "z": 10} | dictsort(by="value") %}{{ k }}{% endfor %} => yzx
        {{ [[d, "x"], [10, "y"], [c, "z"]] | sort | map("last") | join }} {{ ["b", "A"] | sort | join }} => zyx Ab
        {{ rows | selectattr("amount", "gt", 0) | count }} {{ [a, c] | reject("<", 0) | first }} => 3 9.00
        {% for r in rows | sort(attribute="amount") %}{{ 1 if loop.changed(r.amount) else 0 }}{% endfor %} => 11101
        [c, nan] | max fails: mixed
        "#,
    );
}

#[test]
fn a_field_without_a_type_fails_only_where_its_type_would_matter() {
    check(
        TEXT,
        r#"
        {{ u > 10 }} {{ u * 2 }} {{ u == "9.00" }} {{ z < u }} {{ u < "a" }} {{ u + 1 }} => false 18.00 true true true 10.00
        {{ u | decimal < v }} {{ u | string < v | string }} {{ [u, z] | sort | first }} {{ [u, v, "x"] | min }} => true false 0.00 100.00
        u < v fails: write `| decimal` or `| string`
        u == "9" fails: has no type
        u + v fails: has no type
        rows | sort(attribute="untyped") | count fails: has no type
        "#,
    );
}

#[test]
fn as_text_a_number_is_its_digits() {
    check(
        TEXT,
        r#"
        {{ a ~ "x" ~ c }} {{ a + " EUR" }} {{ a | replace(".", ",") }} {{ a[1:] }} {{ a[0] }} {{ a | length }} => -12.50x9.00 -12.50 EUR -12,50 12.50 - 6
        {{ a | split(".") | last }} {{ a | first }} {{ a is startingwith "-" }} {{ "%7s" | format(c) }} {{ "9" * 3 }} => 50 - true    9.00 999
        {{ [a, c] | map("split", ".") | map("first") | join(",") }} {{ a | replace("0", "x", 1) }} => -12,9 -12.5x
        {% macro m(x) %}{{ x > c }}{% endmacro %}{% set s %}{{ m(d) }}{% endset %}{{ s }} => true
        {% for x in [[c], [d]] recursive %}{{ loop(x) ~ "." if x is sequence else x > 10 }}{% endfor %} => false.true.
        {% include "other" %} fails: one file
        {{ 1 }}{{ d / c }} fails: in its line 1 at `d / c`
        "#,
    );
    check(
        &[("format", "json")],
        r#"{{ a }} {{ a | decimal }} {{ a | decimal | trim }} {{ a + 1 }} {{ a ~ "" }} => "-12.50" -12.50 -12.50 -11.50 "-12.50""#,
    );
}

#[test]
fn patterns_characters_and_check_digits() {
    check(
        TEXT,
        r#"
        {{ "AB1" | matches("[A-Z]+[0-9]") }} {{ "AB1x" is matches("AB1|y") }} {{ "a-b" | only("a-z-") }} => AB1 false a-b
        {{ "de02 1203 0000 0000 2020 51" | iban }} {{ "121000248" | aba }} => DE02120300000000202051 121000248
        {{ 79927398713 | luhn }} {{ "4006381333931" | gs1 }} {{ "036000291452" is gs1 }} {{ missing is iban }} => 79927398713 4006381333931 true false
        "a_b" | only("a-z") fails: U+005F
        "ab" | matches("a") fails: does not match
        "ab" | matches("(") fails: cannot be read
        "DE02120300000000202052" | iban fails: check digits
        "DE5212030000000020205" | iban fails: IBAN
        "12100024" | aba fails: 9 digits
        "121000249" | aba fails: check digit
        "000000000" | aba fails: begins
        "79927398710" | luhn fails: check digit
        "4006381333932" | gs1 fails: check digit
        "#,
    );
}

#[test]
fn no_value_brings_a_separator() {
    const ISA: &str =
        "ISA*00*          *00*          *ZZ*A              *ZZ*B              *260302*0915*^*00501*000000001*0*P*";
    check(
        &[("format", "x12")],
        &format!(
            r#"
            {ISA}:~N1*{{{{ "Star" }}}}*{{{{ a }}}}~ => {ISA}:~N1*Star*-12.50~
            {ISA}>~{{{{ 1 }}}} fails: declares the separators "*^>~"
            "Star*Line" fails: '*', which is a separator
            "Line~Co" fails: '~', which is a separator
            "#
        ),
    );
    check(&[("format", "x12"), ("separators", "*>^~")], &format!("{ISA}>~{{{{ '9:15' }}}} => {ISA}>~9:15"));
    check(
        &[("format", "edifact")],
        r#"
        UNA:+.? 'NAD+{{ "O'Neill + Co: ok?*" }}' => UNA:+.? 'NAD+O?'Neill ?+ Co?: ok??*'
        UNA|+.? '{{ 1 }} fails: declares the separators
        UNB+UNOC:4+{{ 1 }} fails: declares the separators ":+.?*'"
        "#,
    );
    check(&[("format", "edifact"), ("separators", ":+.  '")], r#""a+b" fails: is a separator"#);
    check(&[("format", "edifact"), ("separators", "+'")], "1 fails: six characters");
    check(&[("format", "text"), ("separators", "*")], "1 fails: applies only to");
}
