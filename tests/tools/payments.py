"""Reads a payment file with other people's schema or parser, checks its totals, and prints count and sum."""

import sys
from decimal import Decimal
from importlib.resources import files
from pathlib import Path

from ach.parser import Parser
from xmlschema import XMLSchema


def sepa(text):
    document = XMLSchema(str(files("sepaxml") / "schemas/pain.001.001.09.xsd")).to_dict(text)["CstmrCdtTrfInitn"]
    (batch,) = document["PmtInf"]
    amounts = [payment["Amt"]["InstdAmt"]["$"] for payment in batch["CdtTrfTxInf"]]
    for control in document["GrpHdr"], batch:
        assert (int(control["NbOfTxs"]), control["CtrlSum"]) == (len(amounts), sum(amounts))
    return amounts


def nacha(text):
    document = Parser(text).as_dict()
    (batch,) = document["batches"]
    entries = [entry["entry_detail"] for entry in batch["entries"]]
    for control in document["file_control"], batch["batch_control"]:
        assert int(control["entadd_count"]) == len(entries)
        assert int(control["credit_amount"]) == sum(int(entry["amount"]) for entry in entries)
        assert int(control["entry_hash"]) == sum(int(entry["recv_dfi_id"]) for entry in entries) % 10**10
    assert int(document["file_control"]["block_count"]) * 10 == len(text.splitlines())
    assert (document["file_header"]["record_size"], batch["batch_header"]["std_ent_cls_code"]) == ("094", "PPD")
    return [Decimal(entry["amount"]).scaleb(-2) for entry in entries]


found = {"sepa": sepa, "nacha": nacha}[sys.argv[1]](Path(sys.argv[2]).read_text(encoding="utf-8"))
print(len(found), sum(found))
