//! An operator who knows nothing but the remedies that `causeway diagnose` prints.

use super::site::{Fleet, NAMES};
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

const RECOVERY_TIME: Duration = Duration::from_secs(90);
/// How long a cause must last before the operator acts on it, or acts on it again.
const PATIENCE: Duration = Duration::from_secs(4);
const POLL_INTERVAL: Duration = Duration::from_millis(1500);
/// The causes whose remedies are commands.
const WITH_COMMANDS: [&str; 5] =
    ["link-down", "unlinked-member", "unconfirmed-takeover", "lost-denial", "lost-service"];

fn causes(fleet: &Fleet, site: usize) -> Vec<Value> {
    fleet.json(site, "diagnose")["causes"].as_array().cloned().unwrap_or_default()
}

/// Follows remedies until all calls work. Returns what was reported about restored registries.
pub(super) fn recover(fleet: &mut Fleet) -> String {
    let start = Instant::now();
    let mut reported = String::new();
    let mut since: BTreeMap<(usize, String), Instant> = BTreeMap::new();
    loop {
        let failure = if fleet.is_connected() { fleet.failed_call() } else { Some("-".into()) };
        let mut lasting = BTreeMap::new();
        let mut all = Vec::new();
        for (site, name) in NAMES.iter().enumerate() {
            for cause in causes(fleet, site) {
                let remedy = cause["remedy"].as_str().unwrap().to_owned();
                if cause["reason"] == "restored-registry" && !reported.contains(&remedy) {
                    reported.push_str(cause["detail"].as_str().unwrap());
                }
                let key = (site, remedy.clone());
                let mut first = since.get(&key).copied().unwrap_or_else(Instant::now);
                if failure.is_some() && first.elapsed() > PATIENCE {
                    follow(fleet, site, cause["reason"].as_str().unwrap(), &remedy);
                    first = Instant::now();
                }
                lasting.insert(key, first);
                all.push(format!("{name}: {} {} {remedy}", cause["reason"], cause["detail"]));
            }
        }
        since = lasting;
        let Some(failure) = failure else { return reported };
        assert!(start.elapsed() < RECOVERY_TIME, "{}: {failure}\n{}", fleet.name, all.join("\n"));
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Runs the commands of `lost-denial`.
pub(super) fn repeat_denials(fleet: &Fleet, site: usize) {
    for cause in causes(fleet, site).iter().filter(|cause| cause["reason"] == "lost-denial") {
        run_commands(fleet, site, cause["remedy"].as_str().unwrap());
    }
}

fn follow(fleet: &mut Fleet, site: usize, reason: &str, remedy: &str) {
    let workloads = fleet.json(site, "status")["workloads"].clone();
    if remedy.contains("an empty state directory and a new token")
        && workloads != fleet.sites[site].sidecars.len()
    {
        println!("{}: {reason}: restarting the sidecars of {}", fleet.name, NAMES[site]);
        fleet.restart_sidecars(site);
    }
    if remedy.contains("apply your documents again") {
        for kind in ["service", "export"] {
            fleet.run(site, &format!("apply -f {}", fleet.documents(site, kind).display())).ok();
        }
    }
    if remedy.contains("`causeway federation join` with a new invitation") {
        join_again(fleet, site);
    }
    if !WITH_COMMANDS.contains(&reason) {
        return;
    }
    let mut sentences = remedy.split(". ").filter(|sentence| sentence.contains("run `"));
    if let Some(sentence) = sentences.find(|sentence| applies(fleet, site, sentence)) {
        run_commands(fleet, site, sentence);
    }
}

/// If the others still list an earlier membership, the error says to remove that first.
fn join_again(fleet: &Fleet, site: usize) {
    let Some(admitter) = fleet.admitter(site) else { return };
    let token = fleet.run(admitter, "federation invite").ok();
    let join = || fleet.run(site, &format!("federation join {token} --existing-exports share"));
    let remove = format!("federation remove {}", NAMES[site]);
    if join().stderr.contains(&remove) {
        fleet.run(admitter, &remove).ok();
        join();
    }
}

/// The first cluster that `text` names.
fn named(text: &str) -> Option<usize> {
    let mut words = text.split(|c: char| !c.is_alphanumeric());
    words.find_map(|word| NAMES.iter().position(|name| *name == word))
}

/// Whether the condition at the start of `sentence` holds.
fn applies(fleet: &Fleet, site: usize, sentence: &str) -> bool {
    let (condition, _) = sentence.split_once("run `").unwrap();
    if condition.contains("lists this cluster as key-changed") {
        let peer = named(sentence.rsplit('`').next().unwrap()).unwrap();
        return fleet.member(peer, site)["state"] == "key-changed";
    }
    if condition.contains("lists this cluster as the only admitter") {
        let peer = named(condition).unwrap();
        let admitters = (0..NAMES.len()).filter(|&one| fleet.member(peer, one)["admitter"] == true);
        return admitters.eq([site]);
    }
    if condition.contains("is in no federation") {
        let peer = named(condition).unwrap();
        return fleet.member(peer, peer).is_null();
    }
    ["Otherwise", "has other addresses", "it was rebuilt", "if you confirm"]
        .iter()
        .any(|known| condition.contains(known))
}

/// Runs each command where the text after it says, and passes on an invitation.
fn run_commands(fleet: &Fleet, site: usize, sentence: &str) {
    let parts: Vec<_> = sentence.split('`').collect();
    let subject = named(sentence);
    let mut invitation = String::new();
    let mut inviter = site;
    for (index, command) in parts.iter().enumerate().skip(1).step_by(2) {
        let line = command.strip_prefix("causeway ").unwrap();
        let mut later = parts[index + 1..].iter().step_by(2);
        let sites: Vec<usize> = match later.find_map(|text| text.strip_prefix(" in ")) {
            Some(place) if place.starts_with("every remaining member") => {
                (0..NAMES.len()).filter(|other| Some(*other) != subject).collect()
            }
            Some(place) if place.starts_with("an admitter") => {
                Vec::from_iter(fleet.admitter(named(line).unwrap()))
            }
            Some(place) => Vec::from_iter(named(place)),
            None => vec![site],
        };
        for at in sites {
            let mut typed = line.replace("join -", &format!("join {invitation}"));
            if line.ends_with("join -") {
                // The answer to its question.
                typed.push_str(" --existing-exports share");
            }
            let output = fleet.run(at, &typed);
            let error = output.stderr.lines().find(|line| line.starts_with("error"));
            println!("{}: {}$ {line} {}", fleet.name, NAMES[at], error.unwrap_or_default());
            let remove = format!("federation remove {}", NAMES[at]);
            if line.starts_with("federation join") && output.stderr.contains(&remove) {
                println!("{}: {}$ {remove}, as the error says", fleet.name, NAMES[inviter]);
                fleet.run(inviter, &remove);
                fleet.run(at, &typed);
            }
            invitation = output.stdout.trim().to_owned();
            inviter = at;
        }
    }
}
