//! The spans that a leader records for traced commands, from their arrival to their result.

use mosaik_base::{status::Verdict, trace::RpcSpan};

use crate::{
    machine::{Item, ItemReply, Outputs},
    message::{
        result::{SubmitError, SubmitResult},
        traces::Traces,
    },
};

/// One span for each traced call of an item.
#[derive(Debug)]
pub(crate) struct CommandSpans {
    /// Each span has the position of its call.
    spans: Vec<(u32, RpcSpan)>,
    /// Whether the item is a batch of calls, which can be applied in part.
    is_independent: bool,
}

impl CommandSpans {
    pub(crate) fn start(group: &str, item: &Item, traces: &Traces) -> Self {
        let batch = item.batch();
        let spans = traces.calls().iter().map(|(at, parent)| {
            let span = RpcSpan::server(parent, group, "command");
            span.set("mosaik.group", group);
            span.set(
                "mosaik.commands",
                batch.as_ref().map_or(0, |batch| batch.count),
            );
            (*at, span)
        });
        Self {
            spans: spans.collect(),
            is_independent: batch.is_some_and(|batch| batch.independent),
        }
    }

    pub(crate) fn end(self, result: &SubmitResult) {
        let (verdict, calls) = match result {
            Ok((_, ItemReply::Applied(outputs))) if self.is_independent => (
                Verdict::Ok,
                Outputs::decode(outputs).map_or(0, |outputs| outputs.iter().len()),
            ),
            Ok((_, ItemReply::Applied(_))) => (Verdict::Ok, usize::MAX),
            Ok((_, ItemReply::Panicked { .. })) if self.is_independent => (Verdict::Panicked, 0),
            Ok((_, ItemReply::Panicked { .. })) => (Verdict::Panicked, usize::MAX),
            Err(SubmitError::Busy) => (Verdict::Busy, usize::MAX),
            Err(SubmitError::NotLeader { .. } | SubmitError::Unknown | SubmitError::Stopped) => {
                (Verdict::Unavailable, usize::MAX)
            }
            _ => (Verdict::Failed, usize::MAX),
        };
        for (at, span) in self.spans {
            if let Ok((entry, _)) = result {
                span.set("mosaik.term", entry.term);
                span.set("mosaik.index", entry.index);
            }
            // The verdict holds for the first `calls` calls. The other calls are sent again, one by one.
            match (at as usize) < calls {
                true => span.set_outcome(verdict.name(), verdict != Verdict::Ok),
                false => span.set_outcome("retried", false),
            }
        }
    }
}
