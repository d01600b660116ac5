"""A healthy year with two kinds of X12 document on one account, whose server archives each answer once it is read."""

from contextlib import ExitStack
from datetime import timedelta
from functools import partial
from pathlib import Path
from random import Random

from destination import Broken, Destination
from installation import TENANTS, Installation
from servers import ROOT, free_port, run, started, until

MANIFEST = """partner = "{name}"
builder.builtin = "template"
destination.builtin = "sftp"
names.final = "*.edi"
contract = {{ publishes_whole = true, one_name_space = true, may_remove_temporaries = true }}
[options]
name = "{{key}}.edi"
format = "text"
template = "GS*{group}*{{{{ serial }}}}*{{{{ rows | count }}}}~"
[answers]
builtin = "x12"
name = "inbox/*"
period_seconds = 172800
every_seconds = 3600
tie_by = ["serial"]
"""
DESTINATION = """[[destination]]
id = "{id}"
name = "{name}"
tenant = "{tenant}"
host = "127.0.0.1"
port = {port}
user = "once-inbox"
password_file = "{password}"
host_keys = ["{host_key}"]
directory = "/"
rules.serial.first = 1
queries.rows = {{ url = "{url}", sql = "SELECT 1 AS line", all_rows = true }}
"""
INTERCHANGE = (
    "ISA*00*          *00*          *ZZ*THEY           *ZZ*WE             *400101*1200*U*00401*000000001*0*P*:~"
    "GS*FA*THEY*WE*20400101*1200*1*X*004010~{sets}GE*1*1~IEA*1*000000001~"
)
ACKNOWLEDGMENT = "ST*997*0001~AK1*{group}*{serial}~AK9*A*1*1*1~SE*4*0001~"
SERVER = Path("theirs")


class Documents(Destination):
    """One kind of document. Each kind counts its files from 1."""

    def __init__(self, waybill: Installation, name: str, group: str, number: int, tenant: str, seed: int) -> None:
        super().__init__(waybill, tenant, f"00000000-0000-0000-0002-{number:012}", Path("partners", name), seed)
        self.name, self.group = name, group
        self.sent: list[str] = []
        self.acknowledged: set[str] = set()

    def write_bundle(self, port: int) -> None:
        self.folder.mkdir(parents=True)
        (self.folder / "partner.toml").write_text(MANIFEST.format(name=self.name, group=self.group))
        access = {"port": port, "password": Path("password").resolve(), "host_key": Path("host.pub").read_text().strip()}
        own = {"id": self.destination, "name": self.name, "tenant": self.tenant, "url": self.waybill.url}
        (self.folder / "destinations.toml").write_text(DESTINATION.format(**access, **own))

    def send(self) -> str:
        key = f"{self.name}-{len(self.sent) + 1}"
        self.post("/v1/jobs", destination=self.destination, delivery_key=key)
        until(key, lambda: self.get(f"/v1/jobs/{key}")["status"] == "Completed", every=0.1)
        self.sent.append(key)
        return key

    def acknowledge(self, key: str) -> str:
        """The partner quotes what the file on its server says."""
        _, group, serial, _ = (SERVER / f"{key}.edi").read_text().split("*")
        self.acknowledged.add(key)
        return ACKNOWLEDGMENT.format(group=group, serial=serial)

    def check(self) -> None:
        for key in self.sent[-4:]:
            answers = self.get(f"/v1/jobs/{key}/answers")["answers"]
            if len(answers) != (key in self.acknowledged):
                raise Broken(f"answers: {key} has {answers}, and the partner has acknowledged {self.acknowledged}")
        if items := self.items():
            raise Broken(f"quiet: {self.name} needs attention: {items}")


class SharedAccount:
    def __init__(self, waybill: Installation, stack: ExitStack, seed: int) -> None:
        self.waybill, self.stack, self.random, self.today = waybill, stack, Random(seed), 0
        self.kinds = [
            Documents(waybill, "notices", "SH", 1, TENANTS[0], seed),
            Documents(waybill, "invoices", "IN", 2, self.random.choice(TENANTS), seed),
        ]
        self.answers = 0

    def files(self) -> int:
        return sum(len(kind.sent) for kind in self.kinds)

    def start(self) -> None:
        for folder in (SERVER / "inbox", Path("downloaded")):
            folder.mkdir(parents=True)
        run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", "host")
        Path("password").touch(0o600)
        Path("password").write_text("open sesame")
        port, python = free_port(), ROOT / "target/servers/python/bin/python"
        server = started("partner", "ready", python, "-B", ROOT / "tests/servers/touchy_partner.py", port, "host")
        self.stack.enter_context(server)
        for kind in self.kinds:
            kind.write_bundle(port)
        self.waybill.start()
        self.waybill.invite_people()

    def live(self) -> None:
        self.start()
        while self.today < 365:
            print(f"day {self.today}")
            sent = [(kind, kind.send()) for kind in self.kinds for _ in range(self.random.randint(0, 2))]
            self.random.shuffle(sent)
            # The partner acknowledges in any order, and often several files at once.
            while sent:
                count = self.random.randint(1, len(sent))
                self.answer("".join(kind.acknowledge(key) for kind, key in sent[:count]))
                del sent[:count]
            days = self.random.choice([1, 1, 30, 60])
            self.today += days
            self.waybill.let_pass(timedelta(days=days))
            self.waybill.wait_until_idle()
            for kind in self.kinds:
                kind.check()

    def answer(self, sets: str) -> None:
        self.answers += 1
        name = f"{self.answers}.997"
        partial_file = SERVER / "inbox" / f"{name}.part"
        partial_file.write_text(INTERCHANGE.format(sets=sets))
        partial_file.rename(partial_file.with_suffix(""))
        # Both destinations look at the folder at the same time.
        self.waybill.let_pass(timedelta(minutes=61))
        read = "SELECT count(read_at) = 2 FROM answers WHERE name = %s"
        until(f"the answer {name}", partial(self.waybill.sql, read, f"inbox/{name}"), every=0.1)
        if (downloads := Path("partner.log").read_text().count(f"read /inbox/{name}\n")) != 1:
            raise Broken(f"answers: {name} was downloaded {downloads} times")
        for kind in self.kinds:
            kind.check()
