//! Reads the values that people type, and writes values for people to read.

pub mod csv;
pub mod decisions;
pub mod figures;
pub mod ids;
pub mod row_words;
pub mod times;
pub mod titles;
pub mod words;
