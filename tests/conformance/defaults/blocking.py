"""A program that gets ten URLs a second with `requests`, and prints which calls were admitted."""

import json
import sys
import time
from contextlib import suppress

import requests

import brama
from brama.requests import Adapter


def main() -> None:
    job = json.load(sys.stdin)
    client = brama.Client()
    circuit = client.circuit(job["circuit"], brama.Policy(adaptive=True) if job["adaptive"] else None)
    session = requests.Session()
    session.mount("http://", Adapter(circuit))

    @circuit
    def raised(url: str) -> None:
        requests.get(url).raise_for_status()

    def is_admitted(url: str) -> bool:
        with suppress(requests.HTTPError):
            try:
                if job["way"] == "adapter":
                    session.get(url)
                elif job["way"] == "returned":
                    circuit.call(requests.get, url)
                else:
                    raised(url)
            except brama.Rejected:
                return False
        return True

    admitted = []
    for url in job["urls"]:
        admitted.append(is_admitted(url))
        time.sleep(0.1)
    client.close()
    print(json.dumps(admitted))


if __name__ == "__main__":
    main()
