//! The compared systems. Each has three replicas, and encrypts all connections.

mod amqp;
pub(crate) mod bare;
pub(crate) mod jetstream;
pub(crate) mod mosaik;
pub(crate) mod rabbitmq;
