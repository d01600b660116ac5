"""What is true of each payment and file. Nothing here is read from Waybill."""

from dataclasses import dataclass, field
from datetime import datetime
from decimal import Decimal

# The earliest and the latest time at which something can have happened.
Window = tuple[datetime, datetime]


@dataclass(eq=False)
class Payment:
    key: int
    amount: Decimal
    lines: list["Line"] = field(default_factory=list)
    is_written_off: bool = False
    # It was the last undecided row of a refused file. An acceptance puts such a write-off in doubt.
    is_given_up_with_file: bool = False

    def holder(self) -> "Line | None":
        """The latest line by which it counts as sent."""
        return next((line for line in reversed(self.lines) if not line.is_to_be_repeated), None)

    def standing(self) -> str:
        if self.is_written_off and not (self.is_given_up_with_file and self.times_paid()):
            return "written_off"
        if not (line := self.holder()):
            return "owed"
        if any(earlier.counts_as_accepted() and not earlier.is_to_be_repeated for earlier in self.lines):
            return "delivered"
        if line.is_refused_copy() or (line.file.has_both_results and not line.refused):
            return "in_doubt"
        return "refused" if line.is_unpaid() else "delivered"

    def send_again(self) -> None:
        for line in self.lines:
            line.is_to_be_repeated = True

    def times_paid(self) -> int:
        return sum(line.is_paid() for line in self.lines)


@dataclass(eq=False)
class Line:
    """A payment in one file."""

    payment: Payment
    file: "File"
    accepted: Window | None = None
    # The bank has refused it by name, or has returned it.
    refused: Window | None = None
    is_returned: bool = False
    # A person has decided to send it again, and no acceptance has withdrawn that.
    is_to_be_repeated: bool = False

    def is_unpaid(self) -> bool:
        return self.refused is not None or self.file.is_refused

    def is_paid(self) -> bool:
        return self.accepted is not None and self.refused is None

    def counts_as_accepted(self) -> bool:
        return self.is_paid() and not self.file.has_both_results

    def is_refused_copy(self) -> bool:
        return self.is_unpaid() and self.payment.times_paid() > 0

    def awaits_decision(self) -> bool:
        return self is self.payment.holder() and self.payment.standing() == "refused"


@dataclass(eq=False)
class File:
    # The delivery key, which is also the stem of its name.
    key: str
    sent: Window
    lines: list[Line] = field(default_factory=list)
    is_answered: bool = False
    is_refused: bool = False
    is_duplicate: bool = False
    is_called_lost: bool = False
    # The bank has refused it, and then accepted it. Waybill counts its rows as neither, because either may be true.
    has_both_results: bool = False
    # An acceptance has contradicted the bank's own refusal or a decision, and no person has looked at that yet.
    is_disputed: bool = False

    def undecided(self) -> list[Line]:
        return [line for line in self.lines if line.awaits_decision()]

    def needs_person(self) -> bool:
        return self.is_disputed or bool(self.undecided())

    def was_sent_again(self) -> bool:
        return any(line is not line.payment.lines[-1] for line in self.lines)


def total(lines: list[Line]) -> Decimal:
    return sum((line.payment.amount for line in lines), Decimal(0))
