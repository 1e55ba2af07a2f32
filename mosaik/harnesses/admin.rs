//! Harnesses for the messages between operators and members.

use mosaik_base::{
    fuzz::{harness, round_trips, samples},
    wire,
};

use super::{
    MemberReport,
    message::{Envelope, ImportAnswer, ImportFrame, Reply},
    request::{
        ChangeCharter, Compact, ExportState, ReadLastImport, ReadLog, Recover, Request,
        ReserveExport, Steer, UpgradeSchema, Verify,
    },
    reserved_export::{Captured, ExportStep},
};

type Response<R> = <R as Request>::Response;

round_trips!(
    "frames": Envelope,
    Reply<Response<Recover>>,
    Reply<Response<ChangeCharter>>,
    Reply<Response<UpgradeSchema>>,
    Reply<Response<Verify>>,
    Reply<Response<Steer>>,
    Reply<Response<Compact>>,
    Reply<Response<ReadLastImport>>,
    Reply<Response<ExportState>>,
    Reply<Response<ReadLog>>,
    Reply<Response<ReserveExport>>,
    ExportStep,
    Captured,
    ImportFrame,
    ImportAnswer,
);

harness!("frames", report, samples::<MemberReport>);

fn report(bytes: &[u8]) -> Option<()> {
    let report: MemberReport = wire::decode(bytes).ok()?;
    let notes = report.printable().notes.concat();
    assert!(!notes.contains(char::is_control));
    Some(())
}

#[cfg(test)]
mosaik_base::fuzz::formats::pin_types! {
    "admin/request": Envelope,
    "admin/reply": Reply<()>,
    "admin/response to a recovery": Response<Recover>,
    "admin/response to a change of a charter": Response<ChangeCharter>,
    "admin/response to an upgrade": Response<UpgradeSchema>,
    "admin/response to a comparison": Response<Verify>,
    "admin/response to steering": Response<Steer>,
    "admin/response to a compaction": Response<Compact>,
    "admin/response with the last import": Response<ReadLastImport>,
    "admin/response to an export": Response<ExportState>,
    "admin/response to a reservation": Response<ReserveExport>,
    "admin/step of an export": ExportStep,
    "admin/answer to a capture": Captured,
    "admin/response to a recording": Response<ReadLog>,
    "admin/answer during an import": ImportAnswer,
    "admin/frame of an import": ImportFrame,
    "admin/report": MemberReport,
    "admin/list of timers": super::timers::TimerList,
}
