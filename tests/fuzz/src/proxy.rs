//! Parses what the proxy reads: the requests of a caller, URLs, and the bodies of errors.

use brama_proxy::fuzzing;

use crate::{Input, Target, assert_readable, input, part, split};

pub(crate) const TARGET: Target = Target {
    name: "proxy",
    seeds,
    run,
};

fn run(bytes: &[u8]) {
    let Some(input) = Input::read(bytes) else { return };
    match (input.kind(3), input.bytes) {
        (0, [read_size, requests @ ..]) => fuzzing::requests(requests, usize::from(*read_size)),
        (1, bytes) => {
            let (upstream, target) = split(bytes);
            if let Some(error) = fuzzing::target(&String::from_utf8_lossy(upstream), target) {
                assert_readable(&error);
            }
        }
        (_, body) => fuzzing::error_body(body),
    }
}

fn seeds() -> Vec<Vec<u8>> {
    let requests: [&[u8]; 5] = [
        b"\x01GET /a?b=\"c\" HTTP/1.1\r\nHost: a.example\r\nConnection: x, close\r\nX: 1\r\n\r\n\r\nOPTIONS * HTTP/1.0\n\n",
        b"\x07POST http://a.example/v1 HTTP/1.1\r\nHost: a.example\r\nContent-Length: 3\r\n\r\nabcGET / HTTP/1.0\r\n\r\n",
        b"\x03PUT / HTTP/1.1\r\nHost: a.example\r\nTransfer-Encoding: chunked\r\n\r\n2;x\r\nab\r\n0\r\nA: b\r\n\r\nGET /",
        b"\x40PUT / HTTP/1.1\r\nHost: a.example\r\nContent-Length: 1\r\nTransfer-Encoding: gzip, chunked\r\n\r\n",
        b"\x02GET / HTTP/1.1\r\nHost: a.example\r\nUpgrade: h2c, websocket\r\nContent-Type: application/grpc\r\n\r\n",
    ];
    let targets = [
        ("https://a.example/v1/", "HTTP://A.example:443?b"),
        ("https://a.example/v1", "//a.example/v1/b"),
        ("http://[::1]:81", "http://[::1]:81//b"),
    ];
    let errors: [&[u8]; 3] = [
        br#"{"error":{"code":403,"errors":[{"reason":"a#b"}],"type":"c","param":null,"x":[true,-1.5]}}"#,
        b"\x1f\x8b\x08\x1eabcdef\x01\x00xa\x00b\x00cc\x01\x40\x00\xbf\xff{\"code\":\"SlowDown\",",
        b"\x78\x9c\xab\x56\x4a\xce\x4f\x49\x55\xb2\x52\x4a\x54\xaa\x05\x00",
    ];
    let targets = targets.map(|(upstream, target)| [part(upstream.as_bytes()), target.into()].concat());
    let requests = requests.iter().map(|bytes| input(0, false, bytes));
    requests
        .chain(targets.iter().map(|bytes| input(1, false, bytes)))
        .chain(errors.iter().map(|bytes| input(2, false, bytes)))
        .collect()
}
