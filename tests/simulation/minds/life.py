"""The days of one installation whose banks change their minds. All views are compared after each step of a day."""

import time
from datetime import timedelta

from destination import Broken
from installation import Installation
from life import SECONDS_TO_NOTICE
from partner import SOURCE

from . import views
from .bank import Bank
from .books import File

DAYS = 6


class ChangingMinds:
    def __init__(self, waybill: Installation, seed: int) -> None:
        self.waybill, self.today = waybill, 0
        shapes = ["file", "file", "pieces"]
        self.banks = [Bank(waybill, shape, number, seed) for number, shape in enumerate(shapes, 1)]

    def files(self) -> int:
        return sum(len(bank.files) for bank in self.banks)

    def live(self) -> None:
        self.waybill.sql(SOURCE)
        for bank in self.banks:
            bank.write_bundle()
        self.waybill.start()
        self.waybill.invite_people()
        for self.today in range(1, DAYS + 1):
            print(f"day {self.today}")
            self.waybill.let_pass(timedelta(days=1))
            for bank in self.banks:
                for file in bank.send_next_delivery(self.today):
                    answer(bank, file)
                for step in (None, decide, change_mind):
                    if step:
                        step(bank)
                    compare(bank)


def answer(bank: Bank, file: File) -> None:
    match bank.random.choices(["accept", "part", "refuse", "duplicate", "mislay"], [3, 3, 2, 1, 2])[0]:
        case "part" if len(file.lines) > 1:
            bank.accept(file, bank.random.sample(file.lines, bank.random.randrange(1, len(file.lines))))
        case "accept" | "part":
            bank.accept(file, [])
        case "mislay":
            bank.log(f"mislays {file.key}")
        case kind:
            bank.refuse(file, kind == "duplicate")


def decide(bank: Bank) -> None:
    """The operator leaves some refusals for another day."""
    for file in bank.files.values():
        if not file.is_answered and not file.is_called_lost:
            bank.call_lost(file)
        elif file.key in bank.listed() and not file.undecided():
            bank.give_up(file)
        elif file.undecided() and bank.random.random() < 0.4:
            bank.retry(file, None)
        else:
            for line in file.undecided():
                if (draw := bank.random.random()) < 0.5:
                    bank.retry(file, [line])
                elif draw < 0.75:
                    bank.write_off(line)


def change_mind(bank: Bank) -> None:
    for file in bank.files.values():
        if (file.is_refused or file.is_called_lost) and bank.random.random() < 0.3:
            bank.accept_after_all(file)
    # A return that may fit two files needs a person, which the other seeds cover.
    paid = [
        one.lines[-1]
        for one in bank.payments
        if one.standing() == "delivered" and one.lines[-1].counts_as_accepted() and not one.lines[-1].file.is_disputed
        if all(line.is_unpaid() and not line.is_returned for line in one.lines[:-1])
    ]
    once_refused = [line for line in paid if len(line.payment.lines) > 1]
    if paid and bank.random.random() < 0.6:
        bank.give_back(bank.random.choice(once_refused or paid))


def compare(bank: Bank) -> None:
    deadline = time.monotonic() + SECONDS_TO_NOTICE
    while differences := views.differences(bank):
        if time.monotonic() > deadline:
            raise Broken(f"views: {bank.name}: {'; '.join(differences)}")
        time.sleep(0.5)
