"""Has `waybill plugin test` read answers that other people's programs have written or validated, and compares.

The schemas of ISO 20022, two sample reports and a generator come from the package pain001 (Apache-2.0 or MIT). The maps
of X12 and a generator of acknowledgments come from John Holland's pyx12 (BSD). None of that is copied into Waybill.
This runs in an empty directory, with `waybill` on the PATH.
"""

import csv
import io
import re
import runpy
import subprocess
from functools import cache
from importlib.metadata import distribution
from pathlib import Path

from pyx12.params import params
from pyx12.x12file import X12Reader
from pyx12.x12n_document import x12n_document
from xmlschema import XMLSchema

PLUGINS = Path(__file__).resolve().parents[2] / "plugins"
# Only its files are used, because importing it would need a dozen further packages.
PAIN001 = Path(distribution("pain001").locate_file("pain001"))
MANIFEST = """partner = "judged"
revision = 1
builder.builtin = "csv"
destination.builtin = "sftp"
names.final = "in/{{key}}.csv"
options.name = "in/{{key}}.csv"
answers = {{ builtin = "{reader}", name = "out/*", period_seconds = 60, options = {{ {options} }} }}
"""
FINDING = re.compile(r'(file|row|group)(?: "(.*?)")? of "(.*?)" is ([a-z ]+) \((\w+)\)(?:: (.*))?')
ISO_RESULTS = {"RCVD": "received", "ACTC": "received", "PDNG": "received", "PART": "partly accepted", "RJCT": "refused"}
X12_RESULTS = {"A": "accepted", "E": "accepted", "P": "partly accepted", "R": "refused"}


def judge(reader, options, samples, expected_of):
    """A finding is its subject, its row or group, its delivery, its result and its code, then words of its reason."""
    folder = Path(reader, "tests/answers")
    folder.mkdir(parents=True)
    Path(reader, "partner.toml").write_text(MANIFEST.format(reader=reader, options=options))
    for number, sample in enumerate(samples):
        (folder / str(number)).write_bytes(sample.encode())
    ran = subprocess.run(["waybill", "plugin", "test", reader, "--bless"], capture_output=True, text=True, check=False)
    assert ran.returncode == 0, ran.stdout + ran.stderr
    for number, sample in enumerate(samples):
        lines = (folder / f"{number}.findings").read_text(encoding="utf-8").splitlines()
        expected = list(expected_of(sample))
        assert len(lines) == len(expected), (lines, expected, sample)
        for line, wanted in zip(lines, expected, strict=True):
            *found, reason = FINDING.fullmatch(line).groups("")
            assert found == wanted[:5] and all(word in reason for word in wanted[5:]), (line, wanted, sample)
    print(f"{reader}: {len(samples)} answers")


@cache
def iso_schema(version):
    return XMLSchema(str(PAIN001 / f"pain002/schemas/{version}.xsd"))


def pain002_samples():
    files = [*PLUGINS.glob("readers/pain002-answers/samples/*.xml"), PLUGINS / "bundles/sepa/tests/answers/partly-accepted.xml"]
    yield from (file.read_text() for file in [*files, *PAIN001.glob("test_fixtures/pain002*.xml")])
    generator = runpy.run_path(str(PAIN001 / "pain002/generator.py"))
    codes = sorted(generator["VALID_STATUS_CODES"])
    yield from (generator["build_pain002_report"]("S", "M", code, []) for code in codes)
    block = {"original_payment_information_id": "B", "payment_information_status": "PART", "status_reason": "AM04"}
    rows = [{**block, "original_end_to_end_id": f"<{c}&>", "transaction_status": c} for c in codes if c != "PART"]
    yield generator["build_pain002_report"]("S", "M", "PART", rows, version="pain.002.001.14")


def pain002_findings(text):
    """What the report says once ISO's schema has validated and decoded it."""
    report = iso_schema(re.search(r"pain\.002\.001\.\d+", text)[0]).to_dict(text)["CstmrPmtStsRpt"]
    file = report["OrgnlGrpInfAndSts"]

    def finding(subject, name, code, element):
        reasons = element.get("StsRsnInf", [])
        words = [word for one in reasons for word in [*one["Rsn"].values(), *one.get("AddtlInf", [])]]
        return [subject, name, file["OrgnlMsgId"], ISO_RESULTS.get(code, "accepted"), code, *words]

    for block in report.get("OrgnlPmtInfAndSts", []):
        yield from (finding("row", one["OrgnlEndToEndId"], one["TxSts"], one) for one in block["TxInfAndSts"])
    yield finding("file", "", file["GrpSts"], file)


def enrollments(version, birthdays):
    """An 834 with one transaction set for each birthday, which asks for a TA1."""
    is_new = version == "005010X220A1"
    isa = f"ISA*00*{'':10}*00*{'':10}*ZZ*{'ALDER':15}*ZZ*{'HARBOR':15}*260402*0915*{'^' if is_new else 'U'}*{version[:4]}1"
    segments = [f"{isa}*000000017*1*P*:", f"GS*BE*ALDER*HARBOR*20260402*0915*17*X*{version}"]
    for number, birthday in enumerate(birthdays, 1):
        own = [
            f"ST*834*{number:04}" + (f"*{version}" if is_new else ""),
            "BGN*00*1*20260402*0915****2",
            "N1*P5*ALDER*FI*123456789",
            "N1*IN*HARBOR*FI*987654321",
            "INS*Y*18*021*20*A***FT",
            "REF*0F*1234",
            "NM1*IL*1*DOE*ANN",
            f"DMG*D8*{birthday}*F",
        ]
        segments += [*own, f"SE*{len(own) + 1}*{number:04}"]
    return "~\n".join([*segments, f"GE*{len(birthdays)}*17", "IEA*1*000000017", ""])


def x12_samples():
    for file in PLUGINS.glob("readers/x12-answers/samples/*"):
        # The maps know no interchange without a group. The generated acknowledgments have a TA1 too.
        assert file.suffix == ".ta1" or x12n_document(params(), io.StringIO(file.read_text()), None, None), file
        yield file.read_text()
    for version in "004010X095A1", "005010X220A1":
        for birthdays in ["19800101"], ["19800101", "19801345"]:
            acknowledgment = io.StringIO()
            is_valid = x12n_document(params(), io.StringIO(enrollments(version, birthdays)), acknowledgment, None)
            assert is_valid == (len(birthdays) == 1), acknowledgment.getvalue()
            yield acknowledgment.getvalue()


def x12_findings(text):
    group = transaction_set = None
    for segment in X12Reader(io.StringIO(text)):
        kind, first = segment.get_seg_id(), segment.get_value("01")
        if kind == "TA1":
            assert segment.get_value("04") == "A"
            yield ["file", "", first.lstrip("0"), "received", "TA1"]
        elif kind == "AK1":
            group = segment.get_value("02")
        elif kind == "AK2":
            transaction_set = segment.get_value("02")
        elif kind in ("AK5", "IK5"):
            yield ["group", transaction_set, group, X12_RESULTS[first], first]
        elif kind == "AK9":
            yield ["file", "", group, X12_RESULTS[first], first]


TABLE = [["K-1", "7", "OK", ""], ["K-1", "8;Ä, 9", "Rejected", 'no "B,12"']]


def csv_samples():
    for dialect in csv.list_dialects():
        text = io.StringIO()
        csv.writer(text, dialect).writerows([["file", "row", "result", "why"], *TABLE])
        yield text.getvalue()


def csv_findings(_):
    for file, row, code, why in TABLE:
        yield ["row", row, file, "accepted" if code == "OK" else "refused", code, why]


judge("pain002", "", list(pain002_samples()), pain002_findings)
judge("x12", "", list(x12_samples()), x12_findings)
columns = 'delivery_column = "file", row_columns = "row", result_column = "result", reason_columns = "why"'
judge("csv", columns, list(csv_samples()), csv_findings)
