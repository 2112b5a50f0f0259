"""The installed package runs the examples of the README against a cluster from `brama init`."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

import brama
from conformance.cluster import Cluster, clean_environment
from conformance.expect import until
from support import README_EXAMPLES

PACKAGE = Path(__file__).parent.parent
# test_sdks.py has a server for the one that is left out.
EXAMPLES = [example for example in README_EXAMPLES if "import openai" not in example]
HANDLER = """
def test_a_rejection_becomes_a_503(brama_client):
    import asyncio
    from starlette.applications import Starlette
    from starlette.routing import Route

    async def pay(request):
        return Response(charge(100))

    async def get():
        async with httpx.AsyncClient(transport=httpx.ASGITransport(app)) as browser:
            return await browser.get("http://shop/")

    app = Starlette(routes=[Route("/", pay)])
    app.add_exception_handler(brama.Rejected, unavailable)
    payments.open(expiry=1000.5)
    response = asyncio.run(get())
    assert (response.status_code, 900 < int(response.headers["Retry-After"]) <= 1001) == (503, True)
"""


@pytest.mark.parametrize("source", ["git", "wheel"])
def test_the_readme_works_after_an_installation(source: str, tmp_path: Path, cluster: Cluster) -> None:
    environment = {key: value for key, value in clean_environment().items() if not key.startswith("GIT_")}
    environment |= cluster.environment | {"PYTHONPATH": str(tmp_path / "site"), "BRAMA_TIMEOUT": "40s"}

    def run(*command: str) -> str:
        return subprocess.check_output(command, cwd=tmp_path, env=environment, text=True, timeout=120)

    def pip(*arguments: str) -> None:
        run(sys.executable, "-m", "pip", *arguments, "--no-index", "--no-build-isolation", "--no-cache-dir")

    shutil.copytree(PACKAGE, tmp_path / "clients/python", ignore=shutil.ignore_patterns(".*", "__pycache__"))
    if source == "git":
        for command in ("init -q", "add .", "commit -qm test --no-gpg-sign"):
            run("git", "-c", "user.name=test", "-c", "user.email=test@example.com", *command.split())
        pip("install", "--target=site", f"git+{tmp_path.as_uri()}#subdirectory=clients/python")
    else:
        pip("wheel", "./clients/python")
        pip("install", "--target=site", f"brama_client-{brama.__version__}-py3-none-any.whl")
    assert (tmp_path / "site/brama/py.typed").exists()

    cluster.request("DELETE", "/v1/circuits/payments")
    assert len(EXAMPLES[0].splitlines()) <= 5
    # With -S, there are no other packages.
    assert run(sys.executable, "-S", "-c", EXAMPLES[0]) == "charged 100\n"
    expected = {"circuit": {"totals": {"successes": 1}, "policy": {"adaptive": True}}}
    until(lambda: cluster.request("GET", "/v1/circuits/payments"), expected)

    (tmp_path / "test_readme.py").write_text("\n".join([*EXAMPLES, HANDLER]))
    assert "2 passed" in run(sys.executable, "-m", "pytest", "test_readme.py")
    assert cluster.request("GET", "/v1/circuits/payments")["circuit"]["state"] == "closed"
