"""Takes the place of cert-manager and the Prometheus Operator, for the fields in the manual."""

import base64
import http.client
import json
import socket
import ssl
from pathlib import Path
from typing import Any

from support import DEADLINE, WORK, run, shell

# The names of cert-manager for extended key usages, and those of OpenSSL.
USAGES = {"server auth": "serverAuth", "client auth": "clientAuth"}


def define(group: str, *kinds: str) -> None:
    """Lets kube-apiserver store objects of these kinds, with any fields."""
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    for kind in kinds:
        plural = f"{kind.lower()}s"
        definition = {
            "apiVersion": "apiextensions.k8s.io/v1",
            "kind": "CustomResourceDefinition",
            "metadata": {"name": f"{plural}.{group}"},
            "spec": {
                "group": group,
                "scope": "Namespaced",
                "names": {"kind": kind, "plural": plural},
                "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
            },
        }
        (WORK / "definition.json").write_text(json.dumps(definition))
        run("kubectl", "create", "-f", WORK / "definition.json")
        run("kubectl", "wait", "--for=condition=Established", f"crd/{plural}.{group}")


def issue_certificates() -> None:
    """Writes the Secret of each Certificate, with a new RSA key in PKCS #1 and no subject."""
    folder = WORK / "issued"
    folder.mkdir(exist_ok=True)
    for certificate in _get("certificates")["items"]:
        spec = certificate["spec"]
        ca = _get("issuers", spec["issuerRef"]["name"])["spec"]["ca"]["secretName"]
        for key, name in [("tls.crt", "ca.crt"), ("tls.key", "ca.key")]:
            Path(folder, name).write_text(_secret({"name": ca, "key": key}))
        names = [f"URI:{uri}" for uri in spec["uris"]] + [f"DNS:{host}" for host in spec["dnsNames"]]
        usages = [USAGES[usage] for usage in spec["usages"] if usage in USAGES]
        shell(f"""cd {folder}
            openssl genrsa -traditional -out tls.key 2048
            openssl req -x509 -config /dev/null -CA ca.crt -CAkey ca.key -key tls.key -subj / -out tls.crt \\
              -addext subjectAltName=critical,{",".join(names)} -addext extendedKeyUsage={",".join(usages)} \\
              -addext keyUsage=critical,digitalSignature -addext basicConstraints=critical,CA:FALSE
            kubectl create secret generic {spec["secretName"]} --type kubernetes.io/tls \\
              --from-file ca.crt,tls.crt,tls.key --dry-run=client -o yaml | kubectl apply -f -""")


def scrape(monitor: str) -> list[tuple[tuple[str, str], str]]:
    """The job and the pod of each target of a ServiceMonitor, with the page that it serves."""
    spec = _get("servicemonitors", monitor)["spec"]
    labels = ",".join(f"{key}={value}" for key, value in spec["selector"]["matchLabels"].items())
    pages = []
    for service in _get("services", f"--selector={labels}")["items"]:
        selector = f"--selector=kubernetes.io/service-name={service['metadata']['name']}"
        for part in _get("endpointslices", selector)["items"]:
            ports = {port["name"]: port["port"] for port in part["ports"]}
            for endpoint in spec["endpoints"]:
                [relabeling] = endpoint["relabelings"]
                for pod in part["endpoints"]:
                    page = _read(pod["addresses"][0], ports[endpoint["port"]], endpoint)
                    pages.append(((relabeling["replacement"], pod["targetRef"]["name"]), page))
    return pages


def _read(address: str, port: int, endpoint: Any) -> str:
    config = endpoint["tlsConfig"]
    tls = ssl.create_default_context(cadata=_secret(config["ca"]["secret"]))
    token = _secret(endpoint["authorization"]["credentials"])
    connection = http.client.HTTPConnection(address, port)
    tcp = socket.create_connection((address, port), DEADLINE)
    with tls.wrap_socket(tcp, server_hostname=config["serverName"]) as connection.sock:
        connection.request("GET", endpoint["path"], headers={"Authorization": f"Bearer {token}"})
        return connection.getresponse().read().decode()


def _secret(selector: dict[str, str]) -> str:
    return base64.b64decode(_get("secret", selector["name"])["data"][selector["key"]]).decode()


def _get(*words: str) -> Any:
    return json.loads(run("kubectl", "get", "--output=json", *words))
