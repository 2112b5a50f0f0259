//! Gives the requests of a caller to the proxy's screen and to hyper, which must agree on each end.

use brama_proxy::fuzzing;

use crate::Target;

pub(crate) const TARGET: Target = Target {
    name: "proxy_framing",
    seeds,
    run,
};

/// Valid requests, and how many each text has.
const REQUESTS: [(&str, usize); 5] = [
    (
        "POST /a HTTP/1.1\nHost: a.example\nContent-Length: 3\n\nabcGET / HTTP/1.0\n\n",
        2,
    ),
    (
        "PUT / HTTP/1.1\nHost: localhost\nTransfer-Encoding: chunked\nTrailer: A\n\n2;x=\"y\"\nab\nA \n0123456789\n\
         00\nA: b\nB: c\n\nHEAD /?\"q\" HTTP/1.1\nHost: localhost\nContent-Length: 0\n\n",
        2,
    ),
    (
        "GET / HTTP/1.1\nHost: localhost\ntransfer-encoding: Chunked\nTE: trailers\n\n0\n\n\nGET /",
        1,
    ),
    (
        "PUT http://a.example/ HTTP/1.1\nHost: a\nExpect: 100-continue\nConnection: content-length, close\n\
         Content-Length: 05\n\n0\n\n",
        1,
    ),
    (
        "POST / HTTP/1.0\nConnection: keep-alive\nContent-Length: 1\n\naOPTIONS * HTTP/1.0\n\n",
        2,
    ),
];

/// The first byte is the size of each read and write.
fn run(bytes: &[u8]) {
    if let [step, requests @ ..] = bytes {
        fuzzing::framing(requests, usize::from(*step));
    }
}

fn seeds() -> Vec<Vec<u8>> {
    let seed = |step, text: &str| [&[step], text.replace('\n', "\r\n").as_bytes()].concat();
    let seeds = REQUESTS
        .iter()
        .flat_map(|(text, _)| [seed(1, text), seed(255, text)]);
    seeds.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_requests_of_the_seeds_reach_the_upstream() {
        for (text, count) in REQUESTS {
            assert_eq!(
                fuzzing::framing(text.replace('\n', "\r\n").as_bytes(), 7),
                count,
                "{text}"
            );
        }
    }
}
