//! Harnesses for the messages between operators and members.

use super::{
    MemberReport,
    message::{AdminRequest, AdminResponse, ImportFrame, ReportResponse},
};
use crate::{
    fuzz::{harness, round_trips, samples},
    wire,
};

round_trips!("frames": AdminRequest, AdminResponse, ImportFrame);

harness!("frames", report, samples::<MemberReport>);

fn report(bytes: &[u8]) -> Option<()> {
    let response = ReportResponse::new(&wire::decode(bytes).ok()?).unwrap();
    let notes = response.read().unwrap().notes.concat();
    assert!(!notes.contains(char::is_control));
    Some(())
}

#[cfg(test)]
crate::fuzz::formats::pin_types! {
    "admin/request": AdminRequest,
    "admin/response": AdminResponse,
    "admin/frame of an import": ImportFrame,
    "admin/response with a report": ReportResponse,
    "admin/report": MemberReport,
    "admin/list of timers": super::timers::TimerList,
}
