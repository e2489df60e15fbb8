//! The checks that the fuzz targets share with the protocol's tests.

#[path = "../../../protocol/tests/protocol/fuzz_seeds/check.rs"]
pub mod check;
