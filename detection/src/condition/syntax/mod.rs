//! Parsing and printing of conditions.

pub mod ast;
pub(crate) mod parser;
mod print;
pub(super) mod scanner;
