//! The structure of the source code.

mod architecture;
mod imports;
mod mutants;
mod sources;
mod standalone;
mod test_summary;
