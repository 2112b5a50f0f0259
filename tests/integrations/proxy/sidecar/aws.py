"""The page's settings for boto3, whose requests are signed."""

import hashlib
from collections.abc import Callable
from typing import Any

import boto3
import botocore.exceptions

from conformance.expect import until

from .page import command_of, example, relocate
from .signature import is_signed
from .stage import Stage
from .upstream import Request, Response, json_response

ITEM = {"id": {"S": "1"}}
# A proxy that tidies or encodes a path would break the signature of this key.
KEY = "a b//ü+%2F&=?.txt"
CONTENT = bytes(range(256)) * 4096


def error(code: str) -> Response:
    return json_response(400, {"__type": f"com.amazonaws.dynamodb.v20120810#{code}", "message": "No."})


def amazon(request: Request) -> Response:
    if not is_signed(request):
        return error("InvalidSignatureException")
    if request.method == "PUT":
        return Response(200, headers={"ETag": hashlib.sha256(request.body).hexdigest()})
    if request.method == "GET":
        return Response(200, [CONTENT])
    if b'"busy"' in request.body:
        return error("ProvisionedThroughputExceededException")
    return json_response(200, {"Item": ITEM})


def response_of_error(call: Callable[[], object]) -> Any:
    try:
        result = call()
    except botocore.exceptions.ClientError as raised:
        return raised.response
    raise AssertionError(f"expected an error, found {result}")


def check(stage: Stage) -> None:
    for scope, tls in [("plain", False), ("tls", True)]:
        check_scope(stage, scope, tls)


def check_scope(stage: Stage, scope: str, tls: bool) -> None:
    upstream = stage.upstream(amazon, tls)
    proxy = stage.proxy([*command_of("dynamodb"), "--scope", scope], upstream)
    page: dict[str, Any] = {}
    addresses = {"dynamodb.eu-west-1.amazonaws.com": upstream.host, "http://127.0.0.1:8404": proxy.url}
    exec(relocate(example("python", "boto3"), addresses), page)
    dynamodb = page["dynamodb"]

    def get(client: Any = dynamodb, table: str = "orders") -> Any:
        return client.get_item(TableName=table, Key=ITEM)["Item"]

    assert get() == ITEM
    s3 = boto3.client("s3", endpoint_url=dynamodb.meta.endpoint_url, config=dynamodb.meta.config)
    assert s3.put_object(Bucket="files", Key=KEY, Body=CONTENT)["ETag"] == hashlib.sha256(CONTENT).hexdigest()
    assert s3.get_object(Bucket="files", Key=KEY, VersionId="a+b /~")["Body"].read() == CONTENT
    # No request has gone around the proxy.
    until(lambda: proxy.calls("success"), 3)

    throttled = response_of_error(lambda: get(table="busy"))
    assert throttled["Error"]["Code"] == "ProvisionedThroughputExceededException", throttled
    until(lambda: proxy.calls("failure"), 1)

    # The page warns of this way. It also shows that the mock can refuse a signature.
    refused = response_of_error(lambda: get(boto3.client("dynamodb", endpoint_url=proxy.url)))
    assert refused["Error"]["Code"] == "InvalidSignatureException", refused

    stage.open(proxy, "dynamodb", scope)
    rejected, sent = proxy.calls("rejected"), len(upstream.requests)
    assert response_of_error(get)["ResponseMetadata"]["HTTPHeaders"]["brama-rejected"] == "open"
    assert (proxy.calls("rejected"), len(upstream.requests)) == (rejected + 1, sent)
