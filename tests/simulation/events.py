"""What can happen at one destination between two mornings."""

from collections.abc import Callable

from partner import Partner, Payment
from people import pay_by_hand, unless_rows_wait

OLD_PAYMENTS = (500, 200, 40)
OLD_EXPENSES = (600, 300, 150, 30)


def enter_history(partner: Partner) -> None:
    """An earlier system has paid these. The query does not select the expenses at first."""
    for days_ago in OLD_PAYMENTS + OLD_EXPENSES:
        partner.enter(days_ago, is_expense=days_ago in OLD_EXPENSES).paid_by = "hand"


def a_row_comes_late(partner: Partner) -> None:
    partner.enter(days_ago=partner.random.randrange(3, 30))


def a_row_is_released_after_a_long_hold(partner: Partner) -> None:
    """It appears in the query with the time of its entry."""
    partner.enter(days_ago=partner.random.randrange(150, 400))


def a_row_is_invalid(partner: Partner) -> None:
    """The file's encoding lacks this letter."""
    partner.enter(payee="Łukasz")


def many_rows_come(partner: Partner) -> None:
    for _ in range(5):
        partner.enter()


def a_row_is_withdrawn(partner: Partner) -> None:
    for payment in partner.lacking()[:1]:
        payment.is_withdrawn = True
        partner.change_source("DELETE FROM source.payments", payment.key)


def a_new_row_is_paid_by_hand(partner: Partner) -> None:
    partner.post("row-skips", key_file=f"{partner.enter().key}\n", reason="paid by hand")
    pay_by_hand(partner)


def an_old_payment_comes_back(partner: Partner) -> None:
    payment = partner.payments[partner.random.randint(1, len(OLD_PAYMENTS))]
    if payment.paid_by == "hand" and not payment.is_withdrawn:
        partner.post("row-releases", keys=[str(payment.key)], reason="it has come back")
        payment.paid_by = payment.due_on = None


def returnable(partner: Partner) -> list[Payment]:
    """Draws at most one payment that the bank has accepted."""
    answered = [name for name, file in partner.files.items() if file.answer_on is None and partner.bundle.has_returns]
    paid = [one for one in partner.payments.values() if one.paid_by in answered]
    return partner.random.sample(paid, min(1, len(paid)))


def the_bank_returns_a_payment(partner: Partner) -> None:
    for payment in returnable(partner):
        file = partner.files[str(payment.paid_by)]
        partner.write_return(payment.key, payment.amount, "CRDT", file)
        file.refused.append(payment)
        payment.paid_by, payment.due_on, payment.is_newly_refused = None, None, True


def another_system_gets_a_return_with_our_id(partner: Partner) -> None:
    for payment in returnable(partner):
        partner.write_return(payment.key, payment.amount + 1, partner.random.choice(["CRDT", "DBIT"]), None)


def the_filter_is_widened(partner: Partner) -> None:
    partner.bundle.selects_expenses = True


def the_query_is_renamed(partner: Partner) -> None:
    partner.bundle.revision += 1
    partner.bundle.query = f"payments{partner.bundle.revision}"


def the_schedule_is_renamed(partner: Partner) -> None:
    if not partner.bundle.has_lost_schedule:
        partner.bundle.schedule += "x"


def the_schedule_is_lost_in_an_edit(partner: Partner) -> None:
    partner.bundle.has_lost_schedule = True


def an_edit_is_refused(partner: Partner) -> None:
    partner.bundle.has_typo = True


def the_partner_is_disabled(partner: Partner) -> None:
    partner.post("pause", reason="maintenance")
    partner.is_disabled = True


def the_partner_is_retired(partner: Partner) -> None:
    partner.post("retire", reason="the contract has ended")
    partner.is_retired = True


WEIGHTS: dict[Callable[[Partner], None], float] = {
    a_row_comes_late: 2,
    a_row_is_released_after_a_long_hold: 1,
    a_row_is_invalid: 3,
    many_rows_come: 2,
    a_row_is_withdrawn: 2,
    a_new_row_is_paid_by_hand: 2,
    an_old_payment_comes_back: 2,
    the_bank_returns_a_payment: 4,
    another_system_gets_a_return_with_our_id: 3,
    the_filter_is_widened: 2,
    the_query_is_renamed: 0.7,
    the_schedule_is_renamed: 0.5,
    the_schedule_is_lost_in_an_edit: 0.5,
    an_edit_is_refused: 0.5,
    the_partner_is_disabled: 1,
    the_partner_is_retired: 0.5,
}


def draw(partner: Partner) -> None:
    [event] = partner.random.choices(list(WEIGHTS), list(WEIGHTS.values()))
    partner.log(event.__name__.replace("_", " "))
    with unless_rows_wait(partner):
        event(partner)
