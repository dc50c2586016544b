//! Load, benchmarks and fault injection with the real programs. Not deployed.

pub mod bench;
pub mod benign;
pub mod chaos;
pub mod day;
pub mod storm;
