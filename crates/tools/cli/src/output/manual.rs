//! Links from warnings and findings to their sections in the manual.

use std::io::{self, Write};

use super::terminal::OneLine;

/// The page that has an anchor for each code, as a path in the repository.
const WARNINGS: &str = "docs/operations/recover/warnings.md";

/// Writes the link for a code such as `disk-failed`, indented to the text of its warning.
pub(crate) fn link(out: &mut dyn Write, code: &str) -> io::Result<()> {
    writeln!(out, "          see {WARNINGS}#{}", OneLine(code))
}

#[cfg(test)]
mod tests {
    use admin_api::status::warning::WarningCode;

    use super::*;

    #[test]
    fn each_code_has_a_section() {
        let page = std::fs::read_to_string(format!("../../../{WARNINGS}")).unwrap();
        let of_doctor = [
            "certificate-expires",
            "key-expires",
            "bucket-public",
            "bucket-not-restorable",
            "rewrite-frees-space",
            "less-parity-than-minio",
            "oidc-plain-http",
            "default-password",
            "deny-ineffective",
            "address-as-text",
            "expiry-not-replicated",
            "multipart-not-notified",
            "error-page-slash",
            "data",
            "status-note",
            "not-checked",
        ];
        for code in WarningCode::ALL
            .into_iter()
            .map(|entry| entry.1)
            .chain(of_doctor)
        {
            let anchor = format!("<a id=\"{code}\"></a>\n\n## ");
            assert!(page.contains(&anchor), "{WARNINGS} lacks {code}");
        }
    }
}
