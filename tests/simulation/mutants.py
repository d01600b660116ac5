"""Faults that the simulation must find. Each is put into one SQL function, so none needs another build."""

from dataclasses import dataclass

from installation import Installation


@dataclass(frozen=True)
class Mutant:
    function: str
    old: str
    new: str
    # The promise that breaks, and a seed in whose life it does.
    promise: str
    seed: int

    def apply(self, waybill: Installation) -> None:
        definition = waybill.sql("SELECT pg_get_functiondef(%s::regproc)", self.function)
        if definition.count(self.old) != 1:
            raise LookupError(f"{self.function} must have {self.old!r} exactly once")
        waybill.sql(definition.replace(self.old, self.new))


# The host chooses a retry's rows, so this widens its choice where the partner has refused the last file of a set.
WHOLE_SET = """keys := keys || ARRAY(
    SELECT other.key FROM row_entries AS own JOIN row_batches ON id = own.batch_id JOIN row_entries AS other USING (batch_id)
    WHERE own.key = ANY (keys) AND other.key <> ALL (keys) AND latest_contradiction(job_id) IS NOT NULL);
PERFORM make_due(keys);"""

MUTANTS = {
    "a restore forgets write-offs": Mutant("restore_write_off", "known.id IS NULL", "true", "once", 16),
    "a resent row brings old history along": Mutant("report_old_rows", "must_wait IS NOT FALSE", "false", "once", 11),
    "only failed files need a person": Mutant(
        "condition_facts", "destinations_among(tenants, wanted)", "destinations_among(tenants, '{}')", "green", 13
    ),
    "a return counts by its id alone": Mutant("payments_named", "sum(sent.amount)::text", "NULL::text", "sums", 503),
    "a retry sends the whole set": Mutant("mark_rows_to_send_again", "PERFORM make_due(keys);", WHOLE_SET, "once", 18),
    "a row that is put on hold stays owed": Mutant("withdraw_unseen_rows", "why = 'due'", "false", "quiet", 4),
    "a row that was on hold is forgotten": Mutant("balance_rows", "come_back IS NOT NULL", "false", "quiet", 4),
    "a purge forgets keys that are still read": Mutant("purge_rows", ">= read_before", "IS NULL", "once", 4),
    "an acceptance withdraws nothing": Mutant("heed_late_acceptance", "keys IS NULL", "true", "views", 9),
    "any functional group fits": Mutant("find_or_match_part", "(of_group = answer", "(NULL = answer", "quiet", 6),
    "a shipped order looks like a new one": Mutant("creation_limit", "batch.latest_creation", "''", "quiet", 4),
}
