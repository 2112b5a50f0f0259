"""Writes what a program can pickle, for test_names.py. After a release, run it with that client:

python clients/python/tests/pickles/store.py > clients/python/tests/pickles/VERSION.pickle
"""

import pickle
import sys

import httpx
import requests

import brama.httpx
import brama.requests

client = brama.Client("127.0.0.1:1", service="checkout")
policy = brama.Policy(max_attempts=3, classes={"404": "ignored"})
circuit = client.circuit("pay", policy, exclude=KeyError, timeout=600)
session = requests.Session()
session.mount("http://", brama.requests.Adapter(circuit))
alone = brama.Client(standalone=True, service="checkout")
values = {
    "client": client,
    "policy": policy,
    "call": circuit.call,
    "session": session,
    "transport": brama.httpx.Transport(circuit, httpx.BaseTransport()),
    "rejections": [brama.Rejected("pay"), brama.requests.RequestRejected("pay")],
    "errors": [brama.CallTimeout("late"), brama.ClusterError("no leader", "NO_LEADER", 503)],
    "reports": [alone.circuit("pay").status(), alone.health()],
}
pickle.dump(values, sys.stdout.buffer)
