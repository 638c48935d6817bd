//! The API as its clients see it: a server on loopback whose writes go straight into the view.

mod access;
mod admission;
mod always;
mod answers;
mod apply;
mod argo_downloads;
mod argo_rest;
mod charts;
mod client;
mod components;
mod credentials;
mod definitions;
mod ephemeral;
mod feeds;
mod fuzz;
mod health;
mod http;
mod kubectl;
mod lag;
mod metrics;
mod monitoring;
mod openapi;
mod pod_security;
mod privilege;
#[path = "../../../model/src/protobuf/encode.rs"]
mod protobuf;
mod proxy;
mod refusals;
mod schemas;
mod server;
mod services;
mod strangers;
mod strategies;
mod streams;
mod typed;
mod validation;
