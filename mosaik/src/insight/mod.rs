//! What a running network has made of itself.

mod survey;

pub use crate::status::{
    Calls, Channel, Client, Consumer, Disk, Group, Health, Kind, Latency, Link, Missing, Obstacle,
    Problem, Producer, Role, Route, Server, Severity, Share, Status, Subject, Voter,
};
pub use survey::{Finding, Node, Offers, Silence, Survey};
