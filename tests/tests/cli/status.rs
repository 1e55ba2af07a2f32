//! Statuses, probes and metrics of real nodes.
