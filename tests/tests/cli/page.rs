//! The page and the graph show a real network.
