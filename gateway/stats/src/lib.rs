//! Time series of a cluster's traffic, in bounded memory. Pure.
