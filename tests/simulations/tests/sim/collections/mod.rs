//! Maps, locks and transactions, with and without faults.

mod clients;
mod contention;
mod exchange;
mod expiry;
mod guards;
mod handles;
mod lease_campaign;
mod leases;
mod load;
mod locks;
mod transactions;
mod transfers;
mod ttl;
mod values;
mod watches;
