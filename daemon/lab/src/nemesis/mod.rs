//! The nemesis: what goes wrong on a bench, and when. [`plan`] decides by a seed and is pure, [`act`] carries it out.

pub mod act;
pub(crate) mod action;
pub mod fault;
pub(crate) mod overload;
pub mod plan;
pub(crate) mod pods;
pub(crate) mod repair;
pub(crate) mod schedule;
pub(crate) mod words;
