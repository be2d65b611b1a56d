//! Output of `overlay repair`.

use overlay_api::types::AuditReport;

use super::table;

pub(crate) fn audit(report: &AuditReport) -> String {
    let AuditReport {
        checked,
        repaired,
        duration_ms,
    } = report;
    let summary = format!(
        "{checked} checked, {} repaired in {duration_ms} ms\n",
        repaired.len()
    );
    if repaired.is_empty() {
        return summary;
    }
    let rows = repaired.iter().map(|repair| {
        vec![
            repair.kind.clone(),
            repair.object.clone(),
            repair.action.clone(),
        ]
    });
    format!("{}\n{summary}", table(["KIND", "OBJECT", "ACTION"], rows))
}
