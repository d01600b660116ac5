//! What people hand to the program: wrong input, input past a limit, and files as editors save them.

mod bad_input;
mod limits;
mod saved_files;
