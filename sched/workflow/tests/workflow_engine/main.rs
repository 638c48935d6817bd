//! Tests of the engine with the real store and controllers, simulated pods and virtual time.
#![cfg(test)]

mod cluster;
mod control;
mod data_flow;
mod expressions;
mod external;
mod faults;
mod fuzz;
mod options;
mod pool;
mod validation;
mod values;
