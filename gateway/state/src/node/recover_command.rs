//! Formats the recovery command that is shown to operators after loss of quorum.

use std::path::Path;

/// The `causeway gateways recover` command for this `data_dir` and `seal_key_file`.
pub(crate) fn recover_command(data_dir: &Path, seal_key_file: Option<&Path>) -> String {
    let seal = seal_key_file
        .map(|file| format!(" --seal-key-file {}", shell_quote(file)))
        .unwrap_or_default();
    format!("causeway gateways recover --data-dir {}{seal} --yes", shell_quote(data_dir))
}

/// The absolute path, quoted for a shell.
fn shell_quote(path: &Path) -> String {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned()).display().to_string();
    let plain = |c: char| c.is_alphanumeric() || "/._-+:,@%=".contains(c);
    if path.chars().all(plain) { path } else { format!("'{}'", path.replace('\'', r"'\''")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_has_absolute_shell_quoted_paths() {
        let command =
            |dir: &str, seal: Option<&str>| recover_command(Path::new(dir), seal.map(Path::new));
        assert_eq!(
            command("/var/lib/causeway", None),
            "causeway gateways recover --data-dir /var/lib/causeway --yes"
        );
        assert_eq!(
            command("/data of/ana's", Some("/etc/seal.key")),
            "causeway gateways recover --data-dir '/data of/ana'\\''s' --seal-key-file \
             /etc/seal.key --yes"
        );
        let here = std::env::current_dir().unwrap().join("data");
        assert!(command("data", None).contains(&shell_quote(&here)), "{}", command("data", None));
    }
}
