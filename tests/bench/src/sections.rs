//! Runs the sections of a subject in order.

use std::panic::AssertUnwindSafe;

use anyhow::ensure;
use futures::{FutureExt as _, future::BoxFuture};

use crate::{plan::Plan, table};

/// Rows that share one setup.
pub(crate) struct Section {
    pub(crate) name: &'static str,
    pub(crate) run: fn(&Plan) -> BoxFuture<'_, anyhow::Result<()>>,
}

/// Runs the selected sections. A failure is reported immediately, but fails the run only after the
/// other sections are measured.
pub(crate) async fn run(plan: &Plan, subject: &str, sections: &[Section]) -> anyhow::Result<()> {
    let wanted = |section: &&Section| plan.wants(subject, section.name);
    let mut failed = vec![];
    for (n, section) in sections.iter().filter(wanted).enumerate() {
        if n == 0 {
            table::print_head(subject);
        }
        // The test helpers panic on failure.
        let measured = AssertUnwindSafe((section.run)(plan)).catch_unwind().await;
        match measured {
            Ok(Ok(())) => continue,
            Ok(Err(error)) => println!("{}: {error:#}", section.name),
            Err(_) => println!("{}: panicked", section.name),
        }
        failed.push(section.name);
    }
    ensure!(
        failed.is_empty(),
        "{subject} not measured, or wrong: {failed:?}"
    );
    Ok(())
}
