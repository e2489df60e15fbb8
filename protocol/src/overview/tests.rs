//! Tests the rules of the overview.
