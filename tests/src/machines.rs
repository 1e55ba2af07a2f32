//! State machines that the suites replicate: a counter, a ledger, and registers.

use std::{collections::BTreeMap, sync::Arc};

use mosaik::groups::{Ctx, StateMachine};
use serde::{Deserialize, Serialize};

/// A counter to which each command adds an amount.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counter {
    value: u64,
}

impl Counter {
    /// Returns the sum of all applied amounts.
    pub fn value(&self) -> u64 {
        self.value
    }
}

impl StateMachine for Counter {
    type Command = u64;
    type Output = u64;
    type Query = ();
    type Answer = u64;
    type Snapshot = Self;

    fn apply(&mut self, _: &Ctx, amount: u64) -> u64 {
        self.value += amount;
        self.value
    }

    fn query(&self, (): ()) -> u64 {
        self.value
    }

    fn snapshot(&self) -> Self {
        self.clone()
    }

    fn restore(snapshot: Self) -> Self {
        snapshot
    }
}

/// Accounts whose total is preserved by transfers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ledger {
    accounts: BTreeMap<String, u64>,
    /// The sum of all deposits.
    paid_in: u64,
}

/// A command for the ledger.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Booking {
    /// Adds to an account. The output is the new balance.
    Deposit {
        /// The account to credit.
        account: String,
        /// The amount to add.
        cents: u64,
    },
    /// Moves money, if the balance is sufficient.
    Transfer {
        /// The account to debit.
        from: String,
        /// The account to credit.
        to: String,
        /// The amount to move.
        cents: u64,
    },
    /// Clears all accounts and then panics.
    Break,
}

/// The error for a transfer that exceeds the account's balance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Overdrawn {
    /// The available balance, in cents.
    pub balance: u64,
}

impl Ledger {
    /// Returns the sum of all balances.
    ///
    /// # Panics
    /// Panics if the sum differs from the sum of all deposits.
    pub fn total(&self) -> u64 {
        let total = self.accounts.values().sum();
        assert_eq!(total, self.paid_in, "money was made or lost");
        total
    }
}

impl StateMachine for Ledger {
    type Command = Booking;
    type Output = Result<u64, Overdrawn>;
    type Query = String;
    type Answer = Option<u64>;
    type Snapshot = Self;

    fn apply(&mut self, _: &Ctx, booking: Booking) -> Result<u64, Overdrawn> {
        match booking {
            Booking::Deposit { account, cents } => {
                self.paid_in += cents;
                let balance = self.accounts.entry(account).or_default();
                *balance += cents;
                Ok(*balance)
            }
            Booking::Transfer { from, to, cents } => {
                let balance = self.accounts.get(&from).copied().unwrap_or(0);
                if balance < cents {
                    return Err(Overdrawn { balance });
                }
                self.accounts.insert(from, balance - cents);
                let balance = self.accounts.entry(to).or_default();
                *balance += cents;
                Ok(*balance)
            }
            Booking::Break => {
                self.accounts.clear();
                panic!("broken on purpose")
            }
        }
    }

    fn query(&self, account: String) -> Option<u64> {
        self.accounts.get(&account).copied()
    }

    fn snapshot(&self) -> Self {
        self.clone()
    }

    fn restore(snapshot: Self) -> Self {
        snapshot
    }
}

/// Numeric registers, with a log of all applied commands.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Registers {
    values: BTreeMap<u64, u64>,
    /// The id of every applied command, in order.
    applied: Vec<u64>,
    /// A digest of the leader's timestamps and random numbers. Must be equal on all replicas.
    context: u64,
}

/// A command that adds to a register.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// An id that is unique among all commands.
    pub id: u64,
    /// The register to change.
    pub key: u64,
    /// The amount to add.
    pub add: u64,
}

impl Registers {
    /// Returns the value of a register, which is 0 initially.
    pub fn get(&self, key: u64) -> u64 {
        self.values.get(&key).copied().unwrap_or(0)
    }

    /// Sets a register without a command.
    pub(crate) fn set(&mut self, key: u64, value: u64) {
        self.values.insert(key, value);
    }

    /// Returns the ids of the applied commands, in order.
    pub fn applied(&self) -> &[u64] {
        &self.applied
    }

    /// Returns a digest of the timestamps and random numbers that the commands received.
    pub fn context(&self) -> u64 {
        self.context
    }
}

impl StateMachine for Registers {
    type Command = Change;
    type Output = u64;
    type Query = u64;
    type Answer = u64;
    type Snapshot = Self;

    fn apply(&mut self, ctx: &Ctx, change: Change) -> u64 {
        use rand::Rng as _;
        self.applied.push(change.id);
        let millis = ctx.now().duration_since(std::time::UNIX_EPOCH);
        let millis = millis.map_or(0, |since| u64::try_from(since.as_millis()).unwrap_or(0));
        let random = ctx.rng().next_u64();
        self.context = self.context.rotate_left(7) ^ millis ^ random ^ ctx.index();
        let value = self.values.entry(change.key).or_default();
        *value += change.add;
        *value
    }

    fn query(&self, key: u64) -> u64 {
        self.get(key)
    }

    fn snapshot(&self) -> Self {
        self.clone()
    }

    fn restore(snapshot: Self) -> Self {
        snapshot
    }
}

/// Shares a value between the tasks of a scenario.
pub type Held<T> = Arc<std::sync::Mutex<T>>;
