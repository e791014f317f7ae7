//! Tells a store that has replaced MinIO if it survives fewer lost drives than MinIO would.
//!
//! Such a store was usually created by an earlier release, and keeps its erasure code. More parity
//! needs more space, so the finding is only a note, and the owner decides.

use domain::redundancy::count_disks;
use domain::tolerance::Tolerance;
use health::Problem;

use crate::context::Call;

pub(super) fn problem(call: &Call) -> Option<Problem> {
    let of_minio = call.tolerance_of_minio?;
    let objects = &call.named_keys.objects;
    // Ignore an invalid policy here. It makes every upload fail with its own message.
    let policy = objects.default_policy().ok()?;
    let domains = count_disks(&objects.view().nodes);
    let current = Tolerance::of(policy.scheme, policy.copies, &domains);
    compare(current, of_minio, &domains)
}

fn compare(current: Tolerance, of_minio: Tolerance, domains: &[usize]) -> Option<Problem> {
    if domains.is_empty() || current.disks >= of_minio.disks {
        return None;
    }
    let setting = of_minio.setting(domains);
    let would_help = Tolerance::of_setting(setting, domains).disks > current.disks;
    Some(Problem::LessParityThanMinio {
        disks: current.disks,
        disks_of_minio: of_minio.disks,
        setting: would_help.then(|| setting.to_string()),
    })
}

#[cfg(test)]
mod tests {
    use admin_api::status::doctor::Finding;

    use super::*;

    #[test]
    fn only_less_parity_gets_a_note() {
        let of_minio = Tolerance {
            disks: 4,
            domains: 0,
        };
        #[rustfmt::skip]
        let cases: [(&str, &[usize], _); 5] = [
            // setting, disks of each server, the command of the note
            ("auto",   &[2; 4], Some(Some("kvfs cluster redundancy EC:4"))),
            ("copies", &[8],    Some(Some("kvfs cluster redundancy EC:4"))),
            ("auto",   &[7, 1], Some(None)),
            ("EC:4",   &[2; 4], None),
            ("auto",   &[],     None),
        ];
        for (setting, domains, expected) in cases {
            let current = Tolerance::of_setting(setting.parse().unwrap(), domains);
            let found = compare(current, of_minio, domains).map(|problem| Finding::from(&problem));
            assert!(found.iter().all(|note| !note.is_warning));
            let command = found.map(|note| note.fix.unwrap().command);
            let command = command.as_ref().map(Option::as_deref);
            assert_eq!(command, expected, "{setting} {domains:?}");
        }
    }
}
