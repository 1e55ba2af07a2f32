//! The W3C trace context that calls and commands carry.
