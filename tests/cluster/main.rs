//! Tests of several daemons in one cluster.

mod monitoring;
mod scenarios;
