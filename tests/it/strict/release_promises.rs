//! A release does what it says, and stops nothing before it can go on.

mod crossings;
mod edits;
mod files;
mod images;
mod late_nodes;
mod rollbacks;
mod variables;
