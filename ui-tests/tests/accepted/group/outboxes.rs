//! The forms of `#[outbox]`, `#[inbox]`, `#[remember]` and `once`.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
    time::Duration,
};

use mosaik::{
    Ctx, Network, NetworkId,
    collections::Hold,
    outbox::{EffectKey, GivenUp, Inbox, NextTry, Outbox, Seen},
    testing::{Lab, Now as _},
};

/// Private, although the states are public.
#[derive(Clone, serde::Serialize, serde::Deserialize)]
struct Parcel {
    id: u64,
}

type Parcels = Outbox<Parcel>;
type Rows = Arc<Mutex<BTreeSet<u64>>>;

#[mosaik::group(name = "outboxes.shop")]
#[derive(Default)]
pub struct Shop {
    log: Vec<String>,
    #[cfg(false)]
    #[inbox]
    absent_inbox: Missing,
    #[cfg(true)]
    #[inbox]
    inbox: Inbox,
    #[outbox(to = Self::r#return)]
    r#loop: Parcels,
    #[outbox(to = depot::Depot::ship, limit = 10)]
    #[serde(default, alias = "older")]
    shipped: Parcels,
    #[outbox(run = weigh, then = Self::weighed, concurrency = 2, timeout = "30s")]
    single: Parcels,
    #[outbox(run = weigh_all, then = Shop::weighed, batch = 8)]
    batched: Parcels,
    #[outbox(run = Self::check, then = Self::checked)]
    checks: Parcels,
    #[outbox(run = store, batch = 8)]
    rows: Outbox<u64>,
    #[cfg(false)]
    #[outbox(to = Missing::take)]
    absent: Outbox<Missing>,
}

#[mosaik::group]
impl Shop {
    #[command]
    fn start(&mut self, ctx: &Ctx) {
        self.r#loop.send(ctx, Parcel { id: 1 });
        self.shipped.send(ctx, Parcel { id: 2 });
        self.single.send(ctx, Parcel { id: 3 });
        self.batched.send(ctx, Parcel { id: 4 });
        self.checks.send(ctx, Parcel { id: 5 });
    }

    #[command(inbox)]
    fn r#return(&mut self, parcel: Parcel) {
        self.log.push(format!("{} returned", parcel.id));
    }

    #[cfg(false)]
    #[command(inbox)]
    fn absent(&mut self, message: Missing) {}

    #[command]
    fn weighed(&mut self, parcel: Parcel, grams: u64) {
        self.log.push(format!("{} weighs {grams}", parcel.id));
    }

    async fn check(_: EffectKey, _: Parcel, turn: &Hold) -> Result<(), !> {
        assert!(turn.is_held());
        Ok(())
    }

    fn checked(&mut self, ctx: &Ctx, parcel: Parcel, (): ()) {
        self.rows.send(ctx, parcel.id);
    }
}

async fn weigh(
    _: EffectKey,
    parcel: Parcel,
    a: &u8,
    b: &u16,
    c: &u32,
    d: &u64,
) -> anyhow::Result<u64> {
    Ok(parcel.id + u64::from(*a) + u64::from(*b) + u64::from(*c) + d)
}

async fn weigh_all(batch: Vec<(EffectKey, Parcel)>) -> Result<Vec<u64>, String> {
    Ok(batch.iter().map(|(_, parcel)| parcel.id * 10).collect())
}

async fn store(batch: Vec<(EffectKey, u64)>, rows: &Rows) -> std::io::Result<()> {
    rows.lock().unwrap().extend(batch.iter().map(|(_, id)| id));
    Ok(())
}

/// The names in the attributes can be arguments of a macro.
macro_rules! relay {
    ($ty:ty, $to:path, $limit:literal) => {
        #[mosaik::group(name = "outboxes.depot")]
        #[derive(Default)]
        pub struct Depot {
            #[inbox]
            inbox: mosaik::outbox::Inbox,
            #[outbox(to = $to, limit = $limit)]
            returns: $ty,
        }
    };
}

mod depot {
    relay!(super::Parcels, super::Shop::r#return, 5);

    #[mosaik::group]
    impl Depot {
        #[command(inbox)]
        fn ship(&mut self, ctx: &mosaik::Ctx, parcel: super::Parcel) {
            self.returns.send(ctx, parcel);
        }
    }
}

#[tokio::test]
async fn each_form_of_outbox_delivers() -> anyhow::Result<()> {
    let rows = Rows::default();
    let builder = Network::builder(NetworkId::random()).no_env().offline();
    let builder = builder
        .resource(10_u8)
        .resource(200_u16)
        .resource(3_000_u32)
        .resource(40_000_u64);
    let network = builder.resource(rows.clone()).build().await?;
    let (shop, _depot) = (Shop::join(&network), depot::Depot::join(&network));
    shop.start().await?;
    let is_done = |it: &Shop| it.log.len() >= 4 && it.checks.is_empty() && it.rows.is_empty();
    let done = async { while !shop.read(is_done).await.unwrap() {} };
    tokio::time::timeout(Duration::from_secs(60), done).await?;
    let mut log = shop.read(|it| it.log.clone()).await?;
    log.sort();
    assert_eq!(
        log,
        ["1 returned", "2 returned", "3 weighs 43213", "4 weighs 40"]
    );
    assert_eq!(*rows.lock().unwrap(), [5].into());
    Ok(())
}

#[mosaik::group(name = "outboxes.mailer")]
#[derive(Default)]
pub struct Mailer {
    log: Vec<(u8, Option<String>)>,
    #[outbox(run = refuse, then = Self::sent, otherwise = Self::bare, tries = 1)]
    first: Outbox<u8>,
    #[outbox(run = refuse, then = Self::sent, otherwise = Self::with_ctx, tries = 1)]
    second: Outbox<u8>,
    #[outbox(run = refuse, then = Self::sent, otherwise = Self::with_error, tries = 1)]
    third: Outbox<u8>,
    #[outbox(run = refuse, then = Self::sent, otherwise = Self::with_both, tries = 1)]
    fourth: Outbox<u8>,
}

#[mosaik::group]
impl Mailer {
    #[command]
    fn start(&mut self, ctx: &Ctx) {
        self.first.send(ctx, 1);
        self.second.send(ctx, 2);
        self.third.send(ctx, 3);
        self.fourth.send(ctx, 4);
    }

    fn sent(&mut self, _: u8, (): ()) {}

    fn bare(&mut self, mail: u8, _: GivenUp) {
        self.log.push((mail, None));
    }

    fn with_ctx(&mut self, _: &Ctx, mail: u8, _: GivenUp) {
        self.log.push((mail, None));
    }

    fn with_error(&mut self, mail: u8, _: GivenUp, error: Option<String>) {
        self.log.push((mail, error));
    }

    #[command]
    fn with_both(&mut self, _ctx: &Ctx, mail: u8, _why: GivenUp, error: Option<String>) {
        self.log.push((mail, error));
    }
}

async fn refuse(_: EffectKey, mail: u8, next: &NextTry) -> Result<(), String> {
    next.after(Duration::from_secs(1));
    Err(format!("no {mail}"))
}

#[test]
fn each_form_of_otherwise_gets_its_message() -> anyhow::Result<()> {
    let lab = Lab::new();
    let mailer = lab.group::<Mailer>();
    mailer.start().now()?;
    lab.run_effects().now()?;
    let log = mailer.read(|mailer| mailer.log.clone()).now()?;
    let refused = |mail| (mail, Some(format!("no {mail}")));
    assert_eq!(log, [(1, None), (2, None), refused(3), refused(4)]);
    Ok(())
}

#[mosaik::group(name = "outboxes.till")]
#[derive(Default, serde::Serialize, serde::Deserialize)]
pub struct Till {
    count: u64,
    #[remember("1h")]
    ids: Seen<u64, u64>,
    #[remember("30m", limit = 100)]
    names: Seen<String, u64>,
    #[remember("1h")]
    pairs: Seen<(String, u64), Result<Parcel, u64>>,
    #[cfg(false)]
    #[remember("1h")]
    absent: Seen<Missing, ()>,
}

#[mosaik::group]
impl Till {
    #[command(once = ids[parcel.id])]
    fn by_field(&mut self, _ctx: &Ctx, parcel: Parcel) -> u64 {
        self.next()
    }

    #[command(once = names[state])]
    fn by_name(&mut self, state: String) -> u64 {
        self.next()
    }

    #[command(once = names[name.trim()])]
    fn by_call(&mut self, name: String) -> u64 {
        self.next()
    }

    #[command(once = names[format!("till {id}")])]
    fn by_macro(&mut self, id: u64) -> u64 {
        self.next()
    }

    #[command(once = pairs[(name, id)])]
    fn by_pair(&mut self, name: String, id: u64) -> Result<Parcel, u64> {
        Err(self.next())
    }

    #[cfg(false)]
    #[command(once = absent[key])]
    fn absent(&mut self, key: Missing) {}

    fn next(&mut self) -> u64 {
        self.count += 1;
        self.count
    }
}

#[tokio::test]
async fn each_form_of_key_repeats_its_answer() -> anyhow::Result<()> {
    let network = Network::builder(NetworkId::random())
        .no_env()
        .offline()
        .build()
        .await?;
    let till = Till::join(&network);
    for _ in 0..2 {
        assert_eq!(till.by_field(Parcel { id: 1 }).await?, 1);
        let twice = till.batch().by_name("a".into()).by_name("a".into());
        assert_eq!(twice.await?, (2, 2));
        // The trimmed name is the key that another command has used in the same table.
        let shared = till.by_call(" a ".into()).await;
        assert!(
            matches!(shared, Err(mosaik::GroupError::KeyReused { .. })),
            "{shared:?}"
        );
        assert_eq!(till.by_macro_many([1, 2, 1]).await?, [3, 4, 3]);
        for (name, id, answer) in [("a", 1, 5), ("a", 2, 6), ("b", 1, 7)] {
            assert_eq!(till.by_pair(name.into(), id).await?.err(), Some(answer));
        }
        assert_eq!(till.by_call(" b ".into()).await?, 8);
    }
    Ok(())
}
