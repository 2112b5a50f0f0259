"""Unchanged programs call through tinyproxy to an nginx that requires a client certificate."""

import hashlib
import socket
import subprocess
from pathlib import Path

import openai

from conformance.expect import until
from conformance.ports import HOST, reserve

from .deployment import listens
from .file import ADMIN, adapted, dependency
from .page import example, relocate
from .programs import bank, curl, scripts
from .proxy import send
from .sdks import QUESTION, Model
from .signature import is_signed
from .stage import Stage, run
from .upstream import Request, Response

REPORT = b"id,amount\n1,500\n"
NGINX = """
daemon off; master_process off; pid nginx.pid; events {{}}
http {{
  access_log off;
  client_body_temp_path t; proxy_temp_path t; fastcgi_temp_path t; uwsgi_temp_path t; scgi_temp_path t;
  server {{
    listen 127.0.0.1:{port} ssl; ssl_protocols TLSv1.2 TLSv1.3;
    ssl_certificate bank.crt; ssl_certificate_key bank.key;
    ssl_client_certificate checkout.crt; ssl_verify_client on;
    proxy_http_version 1.1; proxy_set_header Host $http_host;
    location / {{ proxy_pass http://127.0.0.1:{mock}; }}
  }}
}}
"""


class Services:
    """The bank, OpenAI's API and S3 under one name."""

    def __init__(self) -> None:
        self.files: dict[str, bytes] = {}

    def __call__(self, request: Request) -> Response:
        if request.target.startswith("/v1/"):
            return bank(request) if "charges" in request.target else Model()(request)
        if not is_signed(request):
            return Response(403)
        path = request.target.partition("?")[0]
        if request.method == "PUT":
            self.files[path] = request.body
        if path not in self.files:
            return Response(404)
        return Response(200, headers={"ETag": f'"{hashlib.md5(self.files[path]).hexdigest()}"'})


def serve(stage: Stage, port: int, command: list[str], variables: dict[str, str] | None = None) -> None:
    process = stage.owner.enter_context(subprocess.Popen(command, env=variables))
    stage.owner.callback(process.kill)
    until(lambda: listens(port))


def check(stage: Stage) -> None:
    folder, services = stage.folder, Services()
    mock, nginx, tinyproxy = stage.upstream(services, False), reserve(stage.owner), reserve(stage.owner)
    for name, subject in [("bank", "bank.test"), ("checkout", "checkout")]:
        files = ["-keyout", f"{folder}/{name}.key", "-out", f"{folder}/{name}.crt"]
        run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", f"/CN={subject}", *files)
    (folder / "nginx.conf").write_text(NGINX.format(port=nginx, mock=mock.host.split(":")[1]))
    serve(stage, nginx, ["nginx", "-e", "stderr", "-p", str(folder), "-c", "nginx.conf"])
    mock.host = host = f"bank.test:{nginx}"

    (folder / "hosts").write_text(f"{HOST} bank.test\n")
    names = {"LD_PRELOAD": "libnss_wrapper.so", "NSS_WRAPPER_HOSTS": f"{folder}/hosts"}
    log = folder / "tinyproxy.log"
    settings = f'Listen {HOST}\nPort {tinyproxy}\nBasicAuth ann hunter2\nLogFile "{log}"\nLogLevel Connect\n'
    (folder / "tinyproxy.conf").write_text(settings)
    serve(stage, tinyproxy, ["tinyproxy", "-d", "-c", f"{folder}/tinyproxy.conf"], names)

    addresses = {"127.0.0.1:8406": f"{HOST}:0", "api.bank.example": host}
    page = adapted(example("toml", "client_cert"), "company", addresses)
    keys = 'upstream_ca = "bank.crt"\ndirect = true\n'
    text = (
        page
        + dependency("anonymous", f"https://{host}", keys)
        + dependency("local", stage.upstream(bank).url)
    )
    company = {"HTTPS_PROXY": f"http://ann:hunter2@{HOST}:{tinyproxy}", "NO_PROXY": "", "no_proxy": ""}
    proxy = stage.file_proxy("company", text, company | names)
    port, anonymous, local = proxy.ports
    until(lambda: f"through the forward proxy {HOST}:{tinyproxy}" in proxy.log())
    assert "hunter2" not in proxy.log()

    assert "No required SSL certificate" in send(anonymous, "/v1/charges", "amount=500")[1]
    assert send(local, "/v1/charges", "amount=500")[0].status == 200
    assert "HTTP/1.1" not in log.read_text()

    assert curl(port)[0][0] == "HTTP/1.1 200 OK"
    assert scripts(port) == 2 * ["charged: ch_1\n"]
    with openai.OpenAI(base_url=f"http://{HOST}:{port}/v1") as ai:
        assert ai.chat.completions.create(**QUESTION).choices[0].message.content == "Hello"
    for program in ("aws s3 cp", "rclone copy"):
        services.files.clear()
        copy(folder, program, {"127.0.0.1:8405": f"{HOST}:{port}", "s3.eu-west-1.amazonaws.com": host}, names)
        assert services.files["/files/report.csv"] == REPORT
    assert f"CONNECT {host} HTTP/1.1" in log.read_text()
    check_silent_address(stage, names)


def copy(folder: Path, program: str, addresses: dict[str, str], names: dict[str, str]) -> None:
    (folder / "report.csv").write_bytes(REPORT)
    # The mock does not list a bucket, and does not know the length of a file.
    remote = (
        "type = s3\naccess_key_id = test\nsecret_access_key = test\nno_check_bucket = true\nno_head = true"
    )
    (folder / "rclone.conf").write_text(f"[remote]\n{remote}\n")
    own = {"RCLONE_CONFIG": f"{folder}/rclone.conf", "HOME": str(folder), "PYTHONPATH": ""}
    run("sh", "-c", f"cd '{folder}' && {relocate(example('sh', program), addresses)}", variables=own | names)


def check_silent_address(stage: Stage, names: dict[str, str]) -> None:
    upstream = stage.upstream(bank, False)
    port = int(upstream.host.split(":")[1])
    upstream.host = f"two.test:{port}"
    (stage.folder / "two-hosts").write_text(f"127.0.0.2 two.test\n{HOST} two.test\n")
    # While its queue is full, the kernel drops the packets of further connections.
    with socket.create_server(("127.0.0.2", port), backlog=0), socket.create_connection(("127.0.0.2", port)):
        text = ADMIN + dependency("two", f"http://{upstream.host}")
        proxy = stage.file_proxy("two", text, names | {"NSS_WRAPPER_HOSTS": f"{stage.folder}/two-hosts"})
        assert send(proxy.ports[0], "/v1/charges", "amount=500")[0].status == 200
