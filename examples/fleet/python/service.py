"""A checkout service in Python. ../README.md describes it."""

import os
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.request import urlopen

import brama

client = brama.Client(service="checkout-python", unreachable_after=30)
payments = client.circuit("payments", brama.Policy(max_attempts=3), follow_deployment=True)


@payments
def charge() -> None:
    urlopen(os.environ["PAYMENTS_URL"], timeout=10).close()


def checkout() -> tuple[int, bytes]:
    try:
        charge()
    except brama.Rejected:
        return 503, b"rejected\n"
    except OSError:
        return 502, b"failed\n"
    return 200, b"paid\n"


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        status, text = checkout()
        self.send_response_only(status)
        self.end_headers()
        self.wfile.write(text)


if __name__ == "__main__":
    payments.register()
    ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
