"""procrastinate with paramiko, a session a job: usual_stack.py DATABASE PORT JOBS prints the seconds for the backlog."""

import asyncio
import getpass
import sys
import time
from pathlib import Path

import paramiko
import procrastinate

app = procrastinate.App(connector=procrastinate.PsycopgConnector(conninfo=sys.argv[1], max_size=10))


@app.task(name="deliver")
def deliver(number: int) -> None:
    with paramiko.Transport(("127.0.0.1", int(sys.argv[2]))) as transport:
        transport.connect(username=getpass.getuser(), pkey=paramiko.Ed25519Key(filename="key"))
        sftp = transport.open_sftp_client()
        if sftp is None:
            raise RuntimeError("the server has no SFTP")
        name = f"{Path.cwd()}/inbox/{number}"
        sftp.put("file", f"{name}.part")
        sftp.rename(f"{name}.part", name)


async def main() -> None:
    async with app.open_async():
        if not await app.check_connection_async():
            await app.schema_manager.apply_schema_async()
        for number in range(int(sys.argv[3])):
            await deliver.defer_async(number=number)
        began = time.perf_counter()
        await app.run_worker_async(wait=False, concurrency=8)
        print(time.perf_counter() - began)


asyncio.run(main())
