"""Receives webhooks and traces on loopback, reads them with their own projects' libraries, and prints JSON lines.

/hangs never answers, /busy always asks to wait, and /slack and /teams take what a chat would. All but the first two fail
while there is a file called "down". Any GET is a heartbeat.
"""

import json
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import (
    ExportTraceServiceRequest,
)
from standardwebhooks import Webhook


def tell(**line):
    sys.stdout.write(json.dumps(line) + "\n")
    sys.stdout.flush()


class Receiver(BaseHTTPRequestHandler):
    def do_GET(self):
        tell(heartbeat=self.path)
        self.send_response(204)
        self.end_headers()

    def do_POST(self):
        body, status = self.rfile.read(int(self.headers["content-length"])), 200
        if self.path == "/hangs":
            threading.Event().wait()
        elif self.path == "/busy":
            status = 429
        elif self.path in ("/slack", "/teams"):
            status = 500 if Path("down").exists() else 200
            if status == 200:
                tell(chat=self.path[1:], document=json.loads(body))
        elif self.path == "/v1/traces":
            for resource in ExportTraceServiceRequest.FromString(body).resource_spans:
                for span in (span for scope in resource.scope_spans for span in scope.spans):
                    tell(
                        span=span.name,
                        resource={one.key: one.value.string_value for one in resource.resource.attributes},
                        trace=span.trace_id.hex(),
                        id=span.span_id.hex(),
                        parent=span.parent_span_id.hex(),
                    )
        else:
            event = Webhook(Path("secret").read_text().strip()).verify(body, dict(self.headers))
            status = 500 if Path("down").exists() else 200
            tell(id=self.headers["webhook-id"], answered=status, **event)
        self.send_response(status)
        self.send_header("retry-after", "1")
        self.end_headers()
        if status == 500:
            self.wfile.write(b"rollup_error")

    def log_message(self, *_):
        pass


server = ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Receiver)
tell(ready=True)
server.serve_forever()
