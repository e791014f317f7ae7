//! The report of `kvfs doctor`: the problems of the status, and conditions that are harmless today
//! but can cause a failure later.

use admin_api::status::ClusterStatus;
use admin_api::status::data_health::HealthCode;
use admin_api::status::doctor::{Finding, Findings};

use crate::problem::Problem;
use crate::problem::severity::Severity;
use crate::text::deployment::Deployment;
use crate::text::problems::sentence;
use crate::text::remedies::step;

/// Maximum number of findings of the same kind that are reported.
const MAX_OF_KIND: usize = 100;

/// Returns the report on the `problems` that the doctor's own checks have found, and on the
/// `status`, which is `None` without a leader.
pub fn report(mut problems: Vec<Problem>, status: Option<ClusterStatus>) -> Findings {
    let health = status.as_ref().and_then(|status| status.health.clone());
    let at_risk = health
        .clone()
        .filter(|summary| !matches!(summary.code, HealthCode::Safe | HealthCode::Checking));
    problems.extend(at_risk.map(|summary| Problem::DataAtRisk(Box::new(summary))));
    if let Some(status) = status {
        problems.extend(status.warnings.into_iter().map(Problem::ReportedWarning));
        problems.extend(status.notes.into_iter().map(Problem::ReportedNote));
    }

    let mut found = Vec::from_iter(problems.iter().map(Finding::from));
    found.sort_by(|a, b| (!a.is_warning, &a.code).cmp(&(!b.is_warning, &b.code)));
    let mut findings = Vec::new();
    for kind in found.chunk_by(|a, b| a.code == b.code) {
        findings.extend(kind.iter().take(MAX_OF_KIND).cloned());
        if let Some(next) = kind.get(MAX_OF_KIND) {
            findings.push(Finding {
                code: next.code.clone(),
                is_warning: next.is_warning,
                subject: String::new(),
                text: format!("and {} more of this kind", kind.len() - MAX_OF_KIND),
                fix: None,
            });
        }
    }
    Findings { findings, health }
}

impl From<&Problem> for Finding {
    fn from(problem: &Problem) -> Self {
        let (code, is_warning) = match problem.severity() {
            Severity::Doctor { code, is_warning } => (code, is_warning),
            Severity::Warning(code) => (code.name(), true),
            Severity::Data(..) | Severity::Condition(_) => ("data", true),
            Severity::Note => ("status-note", false),
        };
        // The doctor's own checks name no disk, and the leader has worded its warnings already.
        let deployment = Deployment::Roles;
        Self {
            code: code.into(),
            is_warning,
            subject: problem.subject(),
            text: sentence(problem, &deployment),
            fix: step(problem, &deployment),
        }
    }
}
