//! Tokens and proofs of possession.

use crate::folder::Sample;
use crate::link::introduction;
use crate::values::{cluster_id, parsed};
use causeway_model::GatewayRole;
use causeway_wire::evidence::{Evidence, SignedEvidence, instance_challenge};
use causeway_wire::join_token::*;
use std::fmt::{Debug, Display};
use std::str::FromStr;

const EXPORTER: [u8; 32] = [0xe0; 32];

pub(crate) fn samples() -> Vec<Sample> {
    let join = |join| JoinToken { core: core(), join };
    let services = vec![parsed("a.b"), parsed("payments.shop")];
    let mut all = vec![
        token("token.join-workload", join(JoinScope::Workload(services))),
        token("token.join-gateway", join(JoinScope::Gateway(GatewayRole::Gateway))),
        token("token.join-forwarder", join(JoinScope::Gateway(GatewayRole::Forwarder))),
        token("token.link", LinkToken { core: core(), for_cluster: None }),
        token("token.link-for-one", LinkToken { core: core(), for_cluster: Some(parsed("phx")) }),
    ];
    let pin = ClusterPin { roots: vec![[0xf0; 32], [0xf1; 32]], ..ClusterPin::from(&core()) };
    all.push(token("token.pin", pin));
    let name = parsed("fleet");
    let federation = causeway_model::federation::StatementId([9; 32]);
    all.push(token("token.federation", FederationToken { core: core(), name, federation }));
    all.extend(proofs());
    all.extend(instances());
    all
}

/// The evidence that cloud instances present.
fn instances() -> [Sample; 2] {
    let signed = SignedEvidence { text: "{\"region\":\"a\"}".into(), signature: vec![0xff; 4] };
    let challenge = instance_challenge(&EXPORTER, b"csr");
    [
        Sample::text("evidence.signed", Evidence::from(&signed).0, move |text| {
            match text.parse() {
                Ok(read) if signed == read => Ok(()),
                read => Err(format!("reads as {read:?}")),
            }
        }),
        Sample::bytes("proof.instance-challenge", challenge.clone(), move |bytes| {
            (bytes == challenge)
                .then_some(())
                .ok_or_else(|| "another text is signed now".to_owned())
        }),
    ]
}

fn core() -> TokenCore {
    TokenCore {
        id: [1, 2, 3, 4, 5, 6, 7, 8],
        secret: [0x5e; 32],
        cluster: parsed("iad"),
        cluster_id: cluster_id(0x0a_0b0c),
        trust_domain: parsed("iad.mesh"),
        root_fingerprint: [0xf0; 32],
        gateways: vec![parsed("gw.example.org:7443"), parsed("[2001:db8::1]:7443")],
        expires_at: 1_800_000_000,
    }
}

fn token<T>(name: &str, token: T) -> Sample
where
    T: Display + Debug + PartialEq + FromStr<Err = TokenError> + 'static,
{
    Sample::text(name, format!("{token}\n"), move |text| match text.parse::<T>() {
        Ok(read) if read == token => Ok(()),
        Ok(read) => Err(format!("reads as {read:?}")),
        Err(error) => Err(error.to_string()),
    })
}

fn proofs() -> [Sample; 3] {
    let verifier = core().verifier();
    let pair = |name: &str, side| {
        let made = pair_proof(side, &verifier, &EXPORTER, &introduction()).unwrap();
        proof(name, made, move |proof| {
            verify_pair_proof(side, &verifier, &EXPORTER, &introduction(), proof)
        })
    };
    [
        proof("proof.join", join_proof(&verifier, &EXPORTER, b"csr"), move |proof| {
            verify_join_proof(&verifier, &EXPORTER, b"csr", proof)
        }),
        pair("proof.pair-inviting", PairSide::Inviting),
        pair("proof.pair-accepting", PairSide::Accepting),
    ]
}

fn proof(name: &str, made: [u8; 32], holds: impl Fn(&[u8; 32]) -> bool + 'static) -> Sample {
    Sample::bytes(name, made, move |bytes| {
        let proof = bytes.try_into().map_err(|_| "not 32 bytes")?;
        if holds(proof) { Ok(()) } else { Err("the proof does not hold".to_owned()) }
    })
}
