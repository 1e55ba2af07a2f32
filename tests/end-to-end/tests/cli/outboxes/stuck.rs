//! Health names the troubles that no retry mends.

use std::sync::Mutex;

use mosaik::{
    Ctx,
    insight::Code,
    outbox::{EffectKey, Inbox, Outbox},
};
use mosaik_tests::within;

use super::{Banks, WAIT};
use crate::remedies::until_green;

const HUGE: usize = 17 << 20;
/// The effect blocks its thread on this lock.
static TRAY: Mutex<()> = Mutex::new(());

#[mosaik::group(name = "printer", founders = 1, key = "sesame")]
#[derive(Default)]
struct Printer {
    filed: usize,
    #[inbox]
    inbox: Inbox,
    #[outbox(to = Printer::file)]
    copies: Outbox<String>,
    #[outbox(run = render, then = Self::rendered, timeout = "1s")]
    jobs: Outbox<usize>,
}

#[mosaik::group]
impl Printer {
    #[command]
    fn copy(&mut self, ctx: &Ctx, size: usize) {
        self.copies.send(ctx, "x".repeat(size));
    }

    #[command]
    fn print(&mut self, ctx: &Ctx, size: usize) {
        self.jobs.send(ctx, size);
    }

    #[command(inbox)]
    fn file(&mut self, page: String) {
        self.filed += page.len();
    }

    fn rendered(&mut self, _: usize, page: String) {
        self.file(page);
    }

    #[query]
    fn filed(&self) -> usize {
        self.filed
    }
}

async fn render(_: EffectKey, size: usize) -> Result<String, String> {
    tokio::task::block_in_place(|| drop(TRAY.lock()));
    Ok("x".repeat(size))
}

#[tokio::test(flavor = "multi_thread")]
async fn huge_values_and_blocking_effects_are_named() {
    let site = Banks::new(0).await;
    let (printer, tray) = (Printer::join(&site.nodes[0]), TRAY.lock());
    let until_problem = async |words: &str| {
        WAIT.until_async(async || {
            site.nodes[0]
                .health()
                .problems
                .iter()
                .any(|it| it.cause.contains(words))
        })
        .await;
    };
    within(printer.print(HUGE)).await.unwrap();
    for size in [HUGE, 3] {
        within(printer.copy(size)).await.unwrap();
    }
    until_problem("next message is too large").await;
    site.follow(Code::OutboxStuck, "outbox skip printer copies", "1")
        .await
        .has("too large to print");
    until_problem("blocks its thread").await;
    drop(tray);
    until_problem("the result of message 1: ").await;
    WAIT.until_async(async || printer.filed().await.unwrap() == 3)
        .await;
    site.follow(Code::OutboxStuck, "outbox skip printer jobs", "1")
        .await;
    until_green(&site.nodes, &[]).await;
}
