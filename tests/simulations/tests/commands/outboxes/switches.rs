//! The newer program restores a backup from the middle of its deployment.

use std::time::Duration;

use mosaik::{
    Ctx, Group,
    groups::{Application, DeclaredGroup, Upgrade},
};
use mosaik_tests::within;

use super::Banks;
use crate::terminal::simulate;

mod old {
    use super::*;

    #[mosaik::group(name = "unlinked bank")]
    #[derive(Default)]
    pub(super) struct Bank {
        balance: i64,
    }

    #[mosaik::group]
    impl Bank {
        #[command]
        pub(super) fn pay(&mut self, amount: i64) {
            self.balance -= amount;
        }
    }

    #[mosaik::group(name = "loan")]
    #[derive(Default)]
    pub(super) struct Loan {
        pub(super) euros: u8,
    }

    #[mosaik::group]
    impl Loan {
        #[command]
        pub(super) fn lend(&mut self, ctx: &Ctx, euros: u8) {
            self.euros = euros;
            Self::timers(ctx).forgive().after(Duration::from_secs(3600));
        }

        #[timer]
        fn forgive(&mut self) {
            self.euros = 0;
        }
    }
}

#[mosaik::group(name = "loan", previous = old::Loan)]
#[derive(Default)]
struct Loan {
    cents: u64,
}

impl From<old::Loan> for Loan {
    fn from(old: old::Loan) -> Self {
        Self {
            cents: u64::from(old.euros) * 100,
        }
    }
}

#[mosaik::group]
impl Loan {
    /// Returns the debt, and whether its timer was set.
    #[command]
    fn claim(&mut self, ctx: &Ctx) -> (u64, bool) {
        (self.cents, Self::timers(ctx).forgive().cancel())
    }

    #[timer]
    fn forgive(&mut self) {
        self.cents = 0;
    }
}

impl Banks {
    fn join<M: Application + DeclaredGroup>(&self, name: &str) -> Group<M> {
        let builder = self.nodes[0].groups().declared().named(name);
        builder.key("sesame").founders(1).join()
    }

    async fn upgrade(&self, name: &str, order: Upgrade) {
        within(self.nodes[0].groups().upgrade(name, order, Some("sesame")))
            .await
            .unwrap();
    }
}

#[test]
#[ignore = "long"]
fn newer_program_restores_a_backup_between_switches() {
    simulate(async {
        let site = Banks::new(0).await;
        let banks = ["b0", "b1"].map(|name| old::BankGroup::from(site.join(name)));
        let loan = old::LoanGroup::from(site.join("loan"));
        for bank in &banks {
            within(bank.pay(1)).await.unwrap();
        }
        within(loan.lend(7)).await.unwrap();
        for name in ["b1", "loan"] {
            site.upgrade(name, Upgrade::Hold).await;
        }
        site.nodes[0].shutdown().await;

        let site = Banks::within(site.site.world, 2, false).await;
        let _loan = site.join::<Loan>("loan");
        within(site.banks[0].when().online()).await;
        site.upgrade("b0", Upgrade::Now).await;
        site.pay(0, 10).await;
        let dir = site.path("backup");
        let manifest = site.run(0, &["backup", &dir, "--json"]).await.json();
        let has_types = [0, 1, 2].map(|at| manifest["groups"][at].get("types").is_some());
        assert_eq!(has_types, [false, true, true]);

        let other = Banks::new(0).await;
        let _unfit = other.join::<old::Bank>("loan");
        other
            .run(1, &["restore", &dir, "loan"])
            .await
            .has("other types");

        let new = Banks::with(2, true).await;
        let loan = LoanGroup::from(new.join("loan"));
        new.run(0, &["restore", &dir]).await;
        new.run(0, &["restore", &dir])
            .await
            .has("b1: already restored");
        assert_eq!(new.settled().await, [-11, 9]);
        assert_eq!(within(loan.claim()).await.unwrap(), (700, true));
    });
}

#[test]
#[ignore = "long"]
fn command_that_sends_fails_until_the_upgrade() {
    simulate(async {
        let site = Banks::new(0).await;
        let bank = old::BankGroup::from(site.join("b0"));
        within(bank.pay(1)).await.unwrap();
        site.upgrade("b0", Upgrade::Hold).await;
        site.nodes[0].shutdown().await;

        let site = Banks::within(site.site.world, 2, false).await;
        let refused = within(site.banks[0].pay(10)).await.unwrap_err();
        assert!(
            refused.to_string().contains("upgrade the group"),
            "{refused}"
        );
        site.run(0, &["group", "upgrade", "b0"]).await;
        site.pay(0, 100).await;
        assert_eq!(site.settled().await, [-101, 100]);
    });
}
