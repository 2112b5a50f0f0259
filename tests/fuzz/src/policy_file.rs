//! Reads and checks policy files, and writes their entries again.

use brama_policy_file::{PolicyFiles, write};
use brama_proto::v1;

use crate::{Target, assert_readable, project_file};

pub(crate) const TARGET: Target = Target {
    name: "policy_file",
    seeds,
    run,
};

/// Separates the files of an input. TOML does not allow this character.
const FORM_FEED: u8 = 0x0c;

fn run(bytes: &[u8]) {
    check(bytes);
    match entries(bytes) {
        Ok(export) => {
            let file = write(&v1::ExportPoliciesRequest::default(), &export).expect("entries are valid");
            assert_eq!(entries(file.as_bytes()), Ok(export), "{file}");
        }
        Err(errors) => errors.iter().for_each(|error| assert_readable(error)),
    }
}

/// Does what `brama apply --check` does with the files of a folder.
fn check(bytes: &[u8]) {
    let files = bytes.split(|byte| *byte == FORM_FEED);
    let errors = match PolicyFiles::read(["a", "b", "c"].into_iter().zip(files)) {
        Ok(files) => files.check().err().into_iter().collect(),
        Err(found) => found.errors,
    };
    for error in errors {
        assert_readable(&error.to_string());
    }
}

fn entries(bytes: &[u8]) -> Result<v1::ExportPoliciesResponse, Vec<String>> {
    let files = PolicyFiles::read([("file", bytes)]);
    let files = files.map_err(|found| found.errors.iter().map(ToString::to_string).collect::<Vec<_>>())?;
    let request = files.request();
    Ok(v1::ExportPoliciesResponse {
        circuits: request.circuits,
        profiles: request.profiles,
        defaults: request.defaults,
        ..Default::default()
    })
}

fn seeds() -> Vec<Vec<u8>> {
    let sample = project_file("config/policies.toml");
    let inline = "owner = 'a'\ncircuit = [{ name = 'b', owner = 'c', classes = ['x=1'] }]\n\
        profile.p.bind = [{ scope = '', metadata.'k=' = 'v*' }, 'all']\ndefaults.cleanup_interval = '1h 5s'\n";
    let marked = format!("\u{feff}{inline}");
    let utf16 = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let two_files = "owner = 'a'\n[profile.a]\nbase = 'b'\n\x0cowner = 'b'\n[profile.b]\nbase = 'a'\n";
    vec![sample.into(), inline.into(), utf16, two_files.into()]
}
