"""Certificates that curl accepts, from OpenSSL's own commands and for its own server."""

import signal
import subprocess
from pathlib import Path

from conformance.expect import until
from conformance.ports import HOST, reserve

from .deployment import listens
from .file import ADMIN, dependency
from .proxy import send
from .stage import Stage, run


def create(folder: Path, name: str, subject: str, key: str = "rsa:2048") -> None:
    """Writes a self-signed certificate of version 1."""
    files = f"-newkey {key} -nodes -subj '/CN={subject}' -keyout {name}.key"
    # OpenSSL 3.2 has added the first form, and makes version 3 with the second.
    script = f"""cd '{folder}'; openssl req -x509v1 {files} -out {name}.crt ||
        {{ openssl req {files} -out csr; openssl x509 -req -in csr -signkey {name}.key -out {name}.crt; }}
        openssl x509 -in {name}.crt -text"""
    assert "Version: 1" in run("sh", "-c", script)


def serve(stage: Stage, name: str, flags: str) -> int:
    port = reserve(stage.owner)
    command = f"openssl s_server -quiet -www -accept {HOST}:{port} -cert {name}.crt -key {name}.key {flags}"
    process = subprocess.Popen(command.split(), cwd=stage.folder, stderr=subprocess.DEVNULL)
    stage.owner.enter_context(process)
    stage.owner.callback(process.kill)
    until(lambda: listens(port))
    return port


def check(stage: Stage) -> None:
    folder, curve = stage.folder, "ec -pkeyopt ec_paramgen_curve:"
    create(folder, "old", "*.bank.test")
    create(folder, "p256", "api.bank.test", f"{curve}P-256")
    create(folder, "p521", "api.bank.test", f"{curve}P-521")
    create(folder, "caller", "checkout")
    (folder / "bank-hosts").write_text(f"{HOST} api.bank.test a.b.bank.test\n")
    names = {"LD_PRELOAD": "libnss_wrapper.so", "NSS_WRAPPER_HOSTS": f"{folder}/bank-hosts"}
    asks = "-Verify 1 -verify_return_error -CAfile caller.crt"
    old, new = serve(stage, "old", f"-tls1_2 {asks}"), serve(stage, "old", f"-tls1_3 {asks}")
    late = serve(stage, "p256", "-tls1_2")
    cases = [
        (f"api.bank.test:{old}", "old", "/", 200, "CN=checkout"),
        (f"api.bank.test:{new}", "old", "/", 200, "CN=checkout"),
        (f"api.bank.test:{late}", "p256", "/", 200, "ECDSA"),
        (f"a.b.bank.test:{new}", "old", "/", 502, "not valid for"),
        (f"api.bank.test:{new}", "p256", "/", 502, "version 1"),
        (f"api.bank.test:{late}", "p256", "/renegcert", 502, "renegotiate"),
        (f"api.bank.test:{serve(stage, 'p521', '')}", "p521", "/", 502, "P-521"),
    ]
    own = 'direct = true\nclient_cert = "caller.crt"\nclient_key = "caller.key"\n'
    text = "".join(
        dependency(f"tls-{at}", f"https://{host}", f'{own}upstream_ca = "{listed}.crt"\n')
        for at, (host, listed, *_) in enumerate(cases)
    )
    proxy = stage.file_proxy("certificates", ADMIN + text, names)
    for port, (host, _, path, status, part) in zip(proxy.ports, cases, strict=True):
        response, body = send(port, path)
        assert (response.status, part in body.replace(" = ", "=")) == (status, True), (host, body)

    for key, problem in [("old.key", "not the key of"), ("p521.key", "P-521")]:
        proxy.file.write_text(ADMIN + text.replace("caller.key", key))
        proxy.process.send_signal(signal.SIGHUP)
        until(lambda problem=problem: problem in proxy.log().splitlines()[-1])  # type: ignore[misc]
