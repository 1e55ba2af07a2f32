//! The shell reads stores, calls methods and follows groups.
