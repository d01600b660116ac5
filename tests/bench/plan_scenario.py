"""What happens to rows and answers in the check of plans. Each story yields the name of a step, and then takes it."""

import json
from collections.abc import Callable, Iterable, Iterator
from datetime import UTC, datetime
from pathlib import Path

from plan_partners import READER, TEMPLATE, WHOLE_FILE, Partner, Terms, decide, key_file, waybill, write_off
from servers import until

Story = Callable[[Partner], Iterator[str]]
PIECE_ROWS = 100


def owed_rows(partner: Partner) -> Iterator[str]:
    size, name, sends_changes = partner.size, partner.name, partner.terms.send == "changes"
    yield "the first export"
    first = partner.add()
    partner.export(size)

    yield "an export of old, changed and new rows"
    keys = partner.add()
    partner.change(first[::2])
    waybill("partner", "preview", name)
    second = partner.export(size + len(first[::2]) * sends_changes)
    partner.look_at(second, first)
    waybill("row", "find", first[0], "--destination", name)

    yield "a file that fails"
    keys = partner.add()
    partner.change(first[::2])
    partner.occupy_next_name()
    failed = partner.export(size + len(first[::2]) * sends_changes, "Failed")
    partner.look_at(failed, keys)

    yield "its rows return, and half of them are gone from the source"
    partner.withdraw(keys[::2])
    partner.export(len(keys[1::2]) + len(first[::2]) * sends_changes)
    partner.look_at(failed, keys)
    waybill("partner", "show", name)

    yield "those are written off"
    decide("job", "give-up", failed, "--rows", "written-off")
    decide("row", "skip", name, "--keys", key_file(keys[::2]))

    yield "a balance finds late rows"
    keys = partner.add(days_ago=10)
    waybill("partner", "balance", name, "--back", "90d", ends=(0, 4))
    partner.look_at(second, keys)

    yield "half of them are released, and the others written off"
    decide("row", "resend", name, "--keys", key_file(keys[::2]))
    decide("partner", "balance", name, "--write-off")

    yield "the build that reaches back for them meets further old rows"
    partner.add(days_ago=10)
    partner.export(len(keys[::2]))

    yield "rows are skipped by their keys and by the query"
    keys = partner.add()
    decide("row", "skip", name, "--keys", key_file(keys[::2]))
    decide("row", "skip", name)
    waybill("audit", "--action", "decisions", "--target", name)

    yield "the rows of a file are released"
    decide("row", "resend", "--job", second)
    partner.export(size + len(first[::2]) * sends_changes)


def ordinary_changes(partner: Partner) -> Iterator[str]:
    def balance() -> None:
        waybill("partner", "balance", partner.name, "--back", "90d", ends=(0, 4))

    yield "a balance finds changed amounts, and half of them are changed back"
    sent = partner.add()
    partner.export(partner.size)
    partner.change(sent)
    balance()
    partner.change(sent[::2], by=-1)
    balance()

    yield "new rows leave the query after a balance, and others after a failed build"
    keys = partner.add()
    balance()
    partner.withdraw(keys[::2])
    balance()
    partner.occupy_next_name()
    failed = partner.export(len(keys[1::2]), "Failed")
    partner.withdraw(keys[1::2])
    partner.add()
    partner.export(partner.size)
    decide("job", "give-up", failed, "--rows", "owed")

    yield "late rows are sent while those are withdrawn"
    partner.add(days_ago=10)
    balance()
    # The second one starts later, and so searches beyond its horizon for what the first has found.
    balance()
    decide("partner", "balance", partner.name, "--send")
    partner.export(partner.size)


def waiting_files(partner: Partner) -> Iterator[str]:
    yield "a file waits for its approval, and another is built"
    keys = partner.add()
    first = partner.export(partner.size, "Queued")
    later = partner.add()
    partner.change(keys[::2])
    second = partner.export(partner.size, "Queued")
    partner.look_at(first, keys)

    yield "its rows are held"
    decide("job", "give-up", first, "--rows", "held")
    partner.look_at(first, keys)
    partner.change(keys[::2])
    waybill("partner", "preview", partner.name)
    partner.export(len(keys[::2]), "Queued")

    yield "they are owed again, and rows of the other file are skipped"
    decide("job", "give-up", first, "--rows", "owed")
    decide("row", "skip", partner.name, "--keys", key_file(later[::2]))
    partner.look_at(second, later)


def kept_files(partner: Partner) -> Iterator[str]:
    yield "a kept file is sent again after some of its rows were released"
    keys = partner.add()
    first = partner.export(partner.size)
    decide("row", "resend", partner.name, "--keys", key_file(keys[::2]))
    partner.export(len(keys[::2]))
    decide("job", "resend", first, "--name", f"{first}-copy.csv")
    partner.wait_for(f"{first}/resend-1", "Completed")
    partner.look_at(first, keys)

    yield "the partner accepts both copies"
    for job in (first, f"{first}/resend-1"):
        decide("answer", "add", "--job", job, "--result", "accepted")


def unknown_outcomes(partner: Partner) -> Iterator[str]:
    evidence = ("--evidence", "a call")
    yield "an unknown outcome is settled as not delivered"
    keys = partner.add()
    first = partner.export(partner.size, "OutcomeUnknown")
    partner.look_at(first, keys)
    decide("job", "settle", first, "--outcome", "not-delivered", *evidence)
    second = partner.export(partner.size, "OutcomeUnknown")
    decide("job", "settle", second, "--outcome", "delivered", *evidence)

    yield "a correction shows that its rows have arrived twice"
    decide("job", "settle", first, "--anyway", "--outcome", "delivered", *evidence)
    partner.look_at(second, keys)

    yield "a correction stops a kept file with the same rows"
    partner.add()
    first = partner.export(partner.size, "OutcomeUnknown")
    decide("job", "settle", first, "--outcome", "not-delivered", *evidence)
    partner.occupy_next_name()
    second = partner.export(partner.size, "Failed")
    decide("job", "settle", first, "--anyway", "--outcome", "delivered", *evidence)
    partner.look_at(second)


def bad_rows(partner: Partner) -> Iterator[str]:
    yield "the builder fails on some rows, and `max_rows` leaves others owed"
    keys = partner.add()
    bad = keys[: partner.size // 2 : 20]
    partner.change(bad, by=-100)
    first = partner.export(None)
    partner.look_at(first, keys)
    waybill("job", "answers", first, "--csv")
    waybill("row", "find", bad[0], "--destination", partner.name, ends=(3,))

    yield "they are corrected, and some are written off"
    decide("job", "give-up", first, "--keys", key_file(bad[::2]))
    partner.change(bad, by=100)
    partner.export(partner.size // 2)
    partner.look_at(first, keys)


def answers(prefix: str) -> Story:
    """The partner quotes each key after this prefix."""

    def story(partner: Partner) -> Iterator[str]:
        def results(keys: range, *words: str) -> dict[str, str]:
            return {f"{prefix}{key}": words[place % len(words)] for place, key in enumerate(keys)}

        yield "an answer lists every row, and refuses a quarter"
        keys = partner.add()
        first = partner.export(partner.size)
        answer = partner.answer(f"status-{first}.1", results(keys, "refused", "ok", "changed", "ok"))

        yield "a person reads it"
        waybill("job", "answers", first)
        waybill("answer", "show", answer)
        waybill("row", "find", f"{prefix}{keys[0]}", "--destination", partner.name)
        partner.look_at(first, keys[::3])
        waybill("partner", "statement", partner.name)
        decide("answer", "dismiss", answer, "--and-earlier")

        yield "the refused rows are retried, and the partner accepts half of them after all"
        decide("job", "retry", first)
        partner.answer(f"status-{first}.2", results(keys[::8], "ok"))
        waybill("job", "answers", first)
        keys, due = partner.add(), len(keys[4::8])
        second = partner.export(partner.size + due)

        yield "rows come back, and change at the source"
        partner.answer(f"return-{second}.1", results(keys[::4], "refused"))
        partner.change(keys[::4])
        waybill("partner", "preview", partner.name)
        partner.export(0, "Rejected")
        waybill("partner", "balance", partner.name, "--back", "90d", ends=(0, 4))

        yield "they are written off, and further returns are retried"
        decide("job", "give-up", second, "--rows", "written-off")
        partner.answer(f"return-{second}.2", results(keys[1::4], "refused"))
        decide("job", "retry", second)
        partner.export(len(keys[1::4]))

    return story


def selected_rows(partner: Partner) -> Iterator[str]:
    yield "an answer refuses half of the rows, and a person searches by their amounts"
    keys = partner.add()
    job = partner.export(partner.size)
    partner.answer(f"status-{job}.1", {str(key): "ok" if key % 2 == 0 else "refused" for key in keys})
    waybill("row", "find", "12.50", "--destination", partner.name)
    waybill("partner", "balance", partner.name, "--back", "90d", ends=(0, 4))

    yield "half of those are written off, and the others retried"
    decide("job", "give-up", job, "--keys", key_file(keys[::4]))
    decide("job", "retry", job, "--keys", key_file(keys[2::4]))
    waybill("job", "answers", job, "--csv")
    partner.export(len(keys[2::4]))

    yield "a person lists the rows by a search and by their states"
    month = f"month:{datetime.now(UTC):%Y-%m}"
    for search in ("12.50", "state:open", "state:owed", "state:written-off", f"state:refused {month}"):
        waybill("row", "find", "--csv", search, "--destination", partner.name)


def changed_minds(partner: Partner) -> Iterator[str]:
    yield "the rows of a lost file are sent again"
    keys = partner.add()
    lost = partner.export(partner.size)
    decide("job", "resend", lost, "--build-anew")
    waybill("partner", "statement", partner.name)
    again = partner.export(partner.size)

    yield "the partner accepts the lost file after all"
    partner.answer(f"status-{lost}.1", {str(key): "ok" for key in keys})
    partner.look_at(lost, keys)

    yield "the partner refuses the second copy of some rows"
    partner.answer(f"status-{again}.1", {str(key): "ok" if key % 2 else "refused" for key in keys})
    partner.look_at(again, keys)

    # The host keeps examining open problems, which would add to every later step in proportion to its duration.
    yield "the dispute about the lost file is closed"
    decide("job", "give-up", lost)

    yield "the partner refuses rows of a file that was thought lost, and they are written off"
    keys = partner.add()
    lost = partner.export(partner.size)
    decide("job", "resend", lost, "--build-anew")
    partner.answer(f"status-{lost}.1", {str(key): "ok" if key % 2 else "refused" for key in keys})
    write_off(lost)

    yield "a lost file reappears before its rows are sent again"
    partner.add()
    lost = partner.export(partner.size)
    aside = (partner.folder / f"{lost}.csv").rename(f"{lost}.csv")
    waybill("job", "look", lost)
    decide("job", "resend", lost, "--build-anew")
    aside.rename(partner.folder / f"{lost}.csv")
    waybill("job", "look", lost)
    decide("job", "give-up", lost)

    yield "refused rows are accepted in the next file"
    keys = partner.add()
    first = partner.export(partner.size)
    partner.answer(f"status-{first}.1", {str(key): "ok" if key % 2 else "refused" for key in keys})
    waybill("partner", "show", partner.name)
    decide("job", "retry", first)
    retried = [key for key in keys if key % 2 == 0]
    second = partner.export(len(retried))
    partner.answer(f"status-{second}.1", {str(key): "ok" for key in retried})

    yield "they are returned"
    partner.answer(f"return-{second}.1", {str(key): "refused" for key in retried})


def shared_folder(partner: Partner) -> Iterator[str]:
    def put(name: str, keys: Iterable[int]) -> str:
        """Returns the id of the neighbor's copy, once it is read."""
        Path(name).write_text("id,result\n" + "".join(f"{key},{'ok' if key % 2 else 'refused'}\n" for key in keys))
        Path(name).rename(partner.folder / "answers" / name)
        waybill("answer", "fetch", partner.name)
        read = """SELECT answers.id FROM answers JOIN destinations ON destinations.id = destination_id
            WHERE destinations.name = %s AND answers.name = %s AND read_at IS NOT NULL"""
        until(f"the answer {name}", lambda: partner.rig.sql(read, neighbor, f"answers/{name}"), every=0.02)
        return str(partner.rig.sql(read, neighbor, f"answers/{name}"))

    yield "two destinations send rows, some with the same keys"
    neighbor, size = f"{partner.name}-neighbor", partner.size
    own, theirs = partner.add(), range(size // 2 + 1, size // 2 + size + 1)
    partner.insert(theirs, 0, neighbor)
    first = partner.export(size)
    waybill("job", "create", "--destination", neighbor, "--key", neighbor)
    partner.wait_for(neighbor, "Completed")

    yield "one answer is divided between them, and also names rows of neither"
    put("status-1", [*own[: size // 2], *theirs[size // 2 :], *range(10 * size, 11 * size)])

    yield "another fits both, and a person matches its acceptances"
    answer = put("status-2", own[size // 2 :])
    accepting = partner.rig.sql("SELECT number FROM answer_parts WHERE answer_id = %s AND refusals = 0", answer)
    decide("answer", "tie", answer, "--part", str(accepting), "--job", first)


def unknown_ids(partner: Partner) -> Iterator[str]:
    yield "an answer refuses ids that the file did not have"
    keys = partner.add()
    job = partner.export(partner.size)
    # An answer that names none of the file's rows would not be matched to it.
    results = {str(key): "refused" for key in keys[::2]} | {f"other-{key}": "refused" for key in keys[1::2]}
    partner.answer(f"status-{job}.1", results)
    waybill("job", "answers", job)
    partner.look_at(job)


def mentions(prefix: str) -> Story:
    """The partner quotes each key after this prefix."""

    def story(partner: Partner) -> Iterator[str]:
        yield "an answer has a second list of refusals, which the reader misses"
        keys = partner.add()
        job = partner.export(partner.size)
        errors, late = ([{"id": f"{prefix}{key}"} for key in keys[first::4]] for first in (0, 1))
        Path(f"status-{job}.1").write_text(json.dumps({"errors": errors, "late": late}))
        decide("answer", "add", partner.name, "--file", f"status-{job}.1")
        undecided = "SELECT pending_rows FROM job_answers JOIN export_jobs ON id = job_id WHERE delivery_key = %s"
        until("the undecided rows", lambda: partner.rig.sql(undecided, job) == len(late))
        waybill("job", "answers", job)
        partner.look_at(job)
        decide("answer", "add", "--job", job, "--result", "accepted")
        answer = partner.rig.sql("SELECT id FROM answers WHERE name LIKE %s", f"%status-{job}.1")
        decide("answer", "dismiss", str(answer))

    return story


def answers_by_hand(partner: Partner) -> Iterator[str]:
    yield "a person records refusals"
    keys = partner.add()
    first = partner.export(partner.size)
    decide("answer", "add", "--job", first, "--result", "partly-accepted", "--keys", key_file(keys[::4]))

    yield "a person ties an answer that fits no job"
    keys = partner.add()
    second = partner.export(partner.size)
    results = {str(key): "ok" if key % 4 else "refused" for key in keys}
    decide("answer", "tie", partner.answer(f"status-{second}x.1", results, is_tied=False), "--job", second)

    yield "the partner refuses a whole file, whose rows are released"
    keys = partner.add()
    third = partner.export(partner.size)
    partner.answer(f"status-{third}.1", {str(key): "refused" for key in keys})
    contradicted = "SELECT true FROM events WHERE type = 'job.contradicted' AND detail ->> 'delivery_key' = %s"
    until("the look at the refusal", lambda: partner.rig.sql(contradicted, third))
    decide("job", "retry", third)
    partner.look_at(third)

    yield "a person asks what a new receiver would get"
    write_off(first)
    settings = Path("partners", partner.name, "destinations.toml")
    settings.write_text(settings.read_text().replace(str(partner.folder), str(partner.folder / "answers")))
    question = "SELECT why_rows_wait(id) FROM destinations WHERE name = %s"
    until("the question", lambda: partner.rig.sql(question, partner.name))
    waybill("partner", "resume", partner.name, "--answer", "no", "--dry-run")


def corrected_reader(partner: Partner) -> Iterator[str]:
    yield "a bank returns half of the payments, which are retried"
    keys = partner.add()
    first = partner.export(partner.size)
    entries = "".join(RETURN.format(key=key, other=key + 1) for key in keys[:-1:2])
    Path("returns.xml").write_text(f"<BkToCstmrDbtCdtNtfctn><Ntfctn>{entries}</Ntfctn></BkToCstmrDbtCdtNtfctn>")
    decide("answer", "add", partner.name, "--file", "returns.xml", "--wait")
    decide("job", "retry", first)

    yield "the reader is corrected, and finds the other half returned"
    manifest = Path("partners", partner.name, "partner.toml")
    manifest.write_text(manifest.read_text().replace("revision = 1", "revision = 2") + 'options.row_id = "instruction"')
    differing = "SELECT answer_with_differences(id) FROM export_jobs WHERE delivery_key = %s"
    until("the second reading", lambda: partner.rig.sql(differing, first))
    answer = partner.rig.sql(differing, first)
    waybill("answer", "show", answer)
    decide("answer", "dismiss", answer)
    decide("job", "retry", first)
    partner.export(len(keys[1::2]))


def pieces(partner: Partner) -> Iterator[str]:
    yield "a run"
    keys = partner.add()
    partner.look_at(partner.export(None), keys)

    yield "a run of released rows, whose first piece fails"
    decide("row", "resend", partner.name, "--keys", key_file(keys[::2]))
    partner.occupy_next_name("-p1")
    run = partner.export(None, "Queued")
    ended = "SELECT count(*) FROM export_jobs WHERE delivery_key LIKE %s AND status IN ('Completed', 'Failed')"
    until("the pieces", lambda: partner.rig.sql(ended, f"{run}-p%") == len(keys[::2][::PIECE_ROWS]))
    partner.look_at(run)

    yield "the piece is given up, and the next run takes its rows"
    decide("job", "give-up", f"{run}-p1", "--rows", "owed")
    partner.wait_for(run, "Rejected")
    partner.look_at(run, keys)
    partner.export(None)


def incomplete_sets(partner: Partner) -> Iterator[str]:
    yield "the second set stops before its manifest"
    partner.add()
    partner.export(partner.size)
    keys = partner.add()
    partner.occupy_next_name("-manifest")
    first = partner.export(partner.size, "Failed")
    partner.look_at(first, keys)

    yield "half of its unconfirmed rows go into a later set"
    decide("row", "resend", partner.name, "--keys", key_file(keys[::2]))
    partner.export(len(keys[::2]))
    partner.look_at(first, keys)

    yield "it is given up, and the other half follows"
    decide("job", "give-up", first, "--rows", "all-owed")
    partner.export(len(keys[1::2]))


def related_rows(partner: Partner) -> Iterator[str]:
    def balance() -> None:
        waybill("partner", "balance", partner.name, "--back", "90d", ends=(0, 4))

    yield "rows of a set leave the query, and half of them come back"
    partner.add()
    partner.export(partner.size)
    keys = partner.add()
    balance()
    partner.withdraw(keys)
    balance()
    partner.insert(keys[::2], days_ago=10)
    balance()
    partner.export(len(keys[::2]))

    yield "the other half comes back with missed rows, and all are sent"
    partner.insert(keys[1::2], days_ago=10)
    partner.add(days_ago=10)
    balance()
    partner.export(0, "Rejected")
    decide("partner", "balance", partner.name, "--send")
    partner.export(len(keys[1::2]) + partner.size)


def readers(name: str, terms: str = "") -> str:
    return READER.format(name=f"answers/status-{name}", terms=terms) + READER.format(
        name=f"answers/return-{name}", terms=f'{terms}\nreturns = true\nsilence = "accepted"'
    )


BY_LABEL = WHOLE_FILE + TEMPLATE + readers("*", 'rows_by = "label"')
RETURNS_BY_ROWS = readers("{key}.*").replace("return-{key}.*", "return-*")
UNSEEN = "limits.read_back_mib = 0\n" + WHOLE_FILE
KEEP_FILES = 'keep_files = "1d"'
IN_PIECES = f'[[member]]\nname = "{{key}}.csv"\nquery = "rows"\npieces = {{ rows = {PIECE_ROWS} }}\n'
WITH_MANIFEST = """[[member]]\nname = "{key}.csv"\nquery = "rows"
[[member]]\nname = "{key}-manifest.csv"\nlist = { line = "{name}" }\n"""
JSON_READER = """[answers]\nbuiltin = "json"\nname = "answers/status-{key}.*"\nperiod_seconds = 1\nevery_seconds = 86400
unnamed_rows = "accepted"\noptions = { refused_records = "errors", row_fields = "id" }\n"""
JSON_BY_LABEL = WHOLE_FILE + TEMPLATE + JSON_READER + 'rows_by = "label"\n'
CAMT_READER = '[answers]\nbuiltin = "camt054"\nname = "answers/*"\nperiod_seconds = 1\nevery_seconds = 86400\n'
RETURN = """<Ntry><Amt>12.50</Amt><CdtDbtInd>CRDT</CdtDbtInd><NtryDtls><TxDtls>
<Refs><InstrId>{other}</InstrId><EndToEndId>{key}</EndToEndId></Refs><RtrInf/></TxDtls></NtryDtls></Ntry>"""
STORIES: dict[str, tuple[Story, Terms]] = {
    "once": (owed_rows, Terms()),
    "changes": (owed_rows, Terms(send="changes")),
    "ordinary": (ordinary_changes, Terms()),
    "waiting": (waiting_files, Terms(send="changes", rules="approval = true")),
    "kept": (kept_files, Terms(send="changes", rules=KEEP_FILES)),
    "unknown": (unknown_outcomes, Terms(is_proof=False, manifest=UNSEEN, rules=KEEP_FILES)),
    "bad": (
        bad_rows,
        Terms(builder="template", manifest=WHOLE_FILE + TEMPLATE, query='bad_rows = "hold"\nmax_rows = {half}'),
    ),
    "by-key": (answers(""), Terms(send="changes", manifest=WHOLE_FILE + readers("{key}.*"))),
    "by-rows": (answers(""), Terms(manifest=WHOLE_FILE + readers("*"))),
    "by-labels": (answers("L"), Terms(builder="template", manifest=BY_LABEL)),
    "selected": (selected_rows, Terms(manifest=WHOLE_FILE + readers("{key}.*"), query='find_by = ["amount"]')),
    "changed-minds": (changed_minds, Terms(manifest=WHOLE_FILE + RETURNS_BY_ROWS)),
    "shared": (shared_folder, Terms(manifest=WHOLE_FILE + readers("*"), has_neighbor=True)),
    "unknown-ids": (unknown_ids, Terms(manifest=WHOLE_FILE + readers("{key}.*"))),
    "mentions": (mentions(""), Terms(manifest=WHOLE_FILE + JSON_READER)),
    "label-mentions": (mentions("L"), Terms(builder="template", manifest=JSON_BY_LABEL)),
    "by-hand": (answers_by_hand, Terms(manifest=WHOLE_FILE + readers("{key}.*"))),
    "corrected": (corrected_reader, Terms(manifest=WHOLE_FILE + CAMT_READER)),
    "pieces": (pieces, Terms(manifest=IN_PIECES)),
    "related": (related_rows, Terms(manifest=WITH_MANIFEST)),
    "sets": (incomplete_sets, Terms(send="changes", manifest=WITH_MANIFEST)),
}
