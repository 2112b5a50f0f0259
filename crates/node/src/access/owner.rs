//! The token for the owner of a node's data directory. Only this node accepts it.

use std::path::Path;

use crate::security::token;

use crate::security::token::OWNER_FILE;

/// Writes a new token for the owner of the data directory. Nobody else can read it. Returns it.
pub(crate) fn write_owner_token(data_dir: &Path) -> std::io::Result<String> {
    use std::io::Write as _;
    use std::os::unix::fs::OpenOptionsExt as _;
    let text = token::generate("owner");
    let (path, new) = (data_dir.join(OWNER_FILE), data_dir.join("owner.new"));
    match std::fs::remove_file(&new) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mut file = std::fs::OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&new)?;
    writeln!(file, "{text}")?;
    std::fs::rename(new, path)?;
    Ok(text)
}
