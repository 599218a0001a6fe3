//! End-to-end registry tests over an in-process network whose links can be cut.

mod announce;
mod backup;
mod commit_mark;
mod conformance;
mod crash;
mod damage;
mod examine;
mod failover;
mod full_disk;
mod group;
mod hostile;
mod joint_consensus;
mod leadership;
mod mesh;
mod single;
mod voting;
