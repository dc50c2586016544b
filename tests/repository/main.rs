//! Checks the structure of the source tree and tests the scripts that support the test suite.

mod architecture;
mod imports;
mod mutants;
mod sources;
mod standalone;
mod test_summary;
mod workflow;
