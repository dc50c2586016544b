//! Checks on the structure of the source tree.

mod architecture;
mod imports;
mod mutants;
mod sources;
mod standalone;
mod test_summary;
