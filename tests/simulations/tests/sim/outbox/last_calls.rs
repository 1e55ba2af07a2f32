//! A failed effect can choose its retry delay, and its last error is passed to `otherwise`.

use std::{
    future::pending,
    sync::{Arc, Mutex},
    time::Duration,
};

use mosaik::{
    Ctx, Group,
    outbox::{EffectKey, GivenUp, NextTry, Outbox, Try},
};
use tokio::time::Instant;

use super::site::{Hosted, Program, SIMULATION, faults, require};

/// How the server treats each call for a mail.
#[derive(Clone, serde::Serialize, serde::Deserialize)]
enum Mail {
    Refused(String),
    Hangs,
    /// The seconds that the server names after each try. It names none for the further tries.
    Throttled(Vec<u64>),
}

/// The time of each call.
type Calls = Arc<Mutex<Vec<Instant>>>;
/// The error of each mail that was given up.
type Errors = Vec<Option<String>>;

async fn post(
    _: EffectKey,
    mail: Mail,
    calls: &Calls,
    this: &Try,
    next: &NextTry,
) -> anyhow::Result<()> {
    calls.lock().unwrap().push(Instant::now());
    let number = this.number();
    match mail {
        Mail::Refused(why) => Err(anyhow::Error::msg(why).context(format!("try {number}"))),
        Mail::Hangs => pending().await,
        Mail::Throttled(delays) => {
            if let Some(&seconds) = delays.get(number as usize - 1) {
                next.after(Duration::from_secs(seconds));
            }
            anyhow::bail!("too many requests")
        }
    }
}

/// The handle of any release.
trait Mailer: Send + Sync {
    fn queue(&self, mail: Mail) -> futures::future::BoxFuture<'_, ()>;
    fn errors(&self) -> Option<Errors>;
}

type Member = Arc<dyn Mailer>;

macro_rules! release {
    ($name:ident [$($options:tt)*] $($otherwise:tt)*) => {
        mod $name {
            use super::*;

            #[mosaik::group(name = "mailer", upgrade_after = "1h" $($options)*)]
            #[derive(Default)]
            pub(super) struct State {
                #[outbox(
                    run = post, then = Self::sent, otherwise = Self::unsent,
                    tries = 4, backoff = "1s", max_backoff = "1s", timeout = "2s"
                )]
                pub(super) mails: Outbox<Mail>,
                pub(super) errors: Errors,
            }

            #[mosaik::group]
            impl State {
                #[command]
                fn add(&mut self, ctx: &Ctx, mail: Mail) {
                    self.mails.send(ctx, mail);
                }

                fn sent(&mut self, _: Mail, (): ()) {}

                $($otherwise)*
            }

            impl Mailer for StateGroup {
                fn queue(&self, mail: Mail) -> futures::future::BoxFuture<'_, ()> {
                    Box::pin(async move { self.add(mail).await.unwrap() })
                }

                fn errors(&self) -> Option<Errors> {
                    Group::local(self, |state| state.errors.clone())
                }
            }

            pub(super) const PROGRAM: Program<Member> = |seat| Arc::new(StateGroup::from(seat.join()));
        }
    };
}

release!(without_error []
    fn unsent(&mut self, _: Mail, _: GivenUp) {
        self.errors.push(None);
    }
);
release!(with_error []
    fn unsent(&mut self, _: Mail, _: GivenUp, error: Option<String>) {
        self.errors.push(error);
    }
);
release!(removed_error [, previous = with_error::State]
    fn unsent(&mut self, _: Mail, _: GivenUp) {
        self.errors.push(None);
    }
);

impl From<with_error::State> for removed_error::State {
    fn from(old: with_error::State) -> Self {
        Self {
            mails: old.mails,
            errors: old.errors,
        }
    }
}

impl Hosted<Member> {
    async fn queue(&self, mail: Mail) {
        self.handle().await.queue(mail).await;
    }

    async fn queue_refused(&self) {
        self.queue(Mail::Refused("no such user".into())).await;
    }

    async fn until_errors(&self, expected: &[Option<&str>]) {
        let expected = Vec::from_iter(expected.iter().map(|error| error.map(String::from)));
        for node in self.running() {
            self.until_ok(&format!("{expected:?}"), || {
                let errors = node.handle.errors();
                require(errors.as_ref() == Some(&expected), errors)
            })
            .await;
        }
    }
}

const REFUSED: Option<&str> = Some("try 4: no such user");
const THROTTLED: Option<&str> = Some("too many requests");

/// The seconds between the calls.
fn pauses(calls: &Calls) -> Vec<u64> {
    let calls = calls.lock().unwrap();
    let pairs = calls.windows(2);
    pairs.map(|pair| (pair[1] - pair[0]).as_secs()).collect()
}

fn check(
    members: usize,
    program: Program<Member>,
    scenario: impl AsyncFnOnce(&Hosted<Member>, &Calls),
) {
    SIMULATION.run_and_compare(async |world| {
        let calls = Calls::default();
        let resource = calls.clone();
        let configure =
            move |node: mosaik::Builder| node.data_dir("data").resource(resource.clone());
        let site = Hosted::found(world, "mailer", members, program, configure).await;
        scenario(&site, &calls).await;
        site
    });
}

#[test]
#[ignore = "long"]
fn named_delay_replaces_one_back_off_and_moves_no_lead() {
    check(3, with_error::PROGRAM, async |site, calls| {
        let term = site.status().await.term;
        site.queue(Mail::Throttled(vec![30, 7])).await;
        site.until_errors(&[THROTTLED]).await;
        assert_eq!(pauses(calls), [30, 7, 1]);
        assert_eq!(site.status().await.term, term);
    });
}

#[test]
fn new_leader_uses_the_declared_back_off() {
    check(1, with_error::PROGRAM, async |site, calls| {
        site.queue(Mail::Throttled(vec![3600])).await;
        site.pass(20).await;
        site.crash().await;
        site.start(with_error::PROGRAM).await;
        site.until_errors(&[THROTTLED]).await;
        assert!(
            matches!(pauses(calls)[..], [19..30, 1, 1]),
            "{:?}",
            pauses(calls)
        );
    });
}

#[test]
fn otherwise_gets_the_last_error_also_in_a_replay() {
    check(1, with_error::PROGRAM, async |site, _| {
        site.queue_refused().await;
        site.queue(Mail::Hangs).await;
        site.queue(Mail::Refused("ü".repeat(2000))).await;
        // The limit of 1,024 bytes lies inside a letter.
        let long = format!("try 4: {}", "ü".repeat(508));
        let mut errors = vec![REFUSED, Some("it has not finished within 2s"), Some(&long)];
        site.until_errors(&errors).await;

        site.queue(Mail::Throttled(vec![3600])).await;
        let operator = site.operator().await;
        operator.skip("mailer", "mails", 4).await.unwrap();
        errors.push(None);
        site.until_errors(&errors).await;

        site.crash().await;
        site.start(with_error::PROGRAM).await;
        site.until_errors(&errors).await;
    });
}

#[test]
#[ignore = "long"]
fn added_argument_gets_errors_from_the_switch() {
    check(3, without_error::PROGRAM, async |site, _| {
        let mut errors = Vec::new();
        // Neither the mixed group nor the upgraded one logs anything that would prevent the rollback.
        for program in [with_error::PROGRAM, without_error::PROGRAM] {
            for host in &site.hosts {
                site.replace(host, program).await;
                site.queue_refused().await;
                errors.push(None);
                site.until_errors(&errors).await;
            }
        }
        site.deploy(with_error::PROGRAM).await;
        assert_eq!(site.switch().await, Ok(1));
        site.queue_refused().await;
        errors.push(REFUSED);
        site.until_errors(&errors).await;
        site.until_healthy().await;
    });
}

#[test]
#[ignore = "long"]
fn voter_that_missed_the_switch_gets_the_same_error() {
    check(3, without_error::PROGRAM, async |site, _| {
        for host in &site.hosts[..2] {
            site.replace(host, with_error::PROGRAM).await;
        }
        site.stop(&site.hosts[2]).await;
        assert_eq!(site.switch().await, Ok(1));
        site.queue_refused().await;
        site.until_errors(&[REFUSED]).await;
        site.start(with_error::PROGRAM).await;
        site.until_errors(&[REFUSED]).await;
    });
}

#[test]
#[ignore = "long"]
fn argument_is_removed_only_with_previous() {
    check(3, with_error::PROGRAM, async |site, _| {
        site.queue_refused().await;
        site.until_errors(&[REFUSED]).await;

        let host = &site.hosts[0];
        site.stop(host).await;
        site.launch(host, without_error::PROGRAM).await;
        let seat = site.node(host).seat;
        site.until_ok("a refusal", || {
            let causes = faults(&seat.network).concat();
            let words = "`last_error mails`; only `previous` can remove";
            require(causes.contains(words), &causes)
        })
        .await;

        site.deploy(removed_error::PROGRAM).await;
        assert_eq!(site.switch().await, Ok(1));
        site.queue_refused().await;
        site.until_errors(&[REFUSED, None]).await;
    });
}
