//! Arbitrary text as the configuration of a sidecar and of a gateway: it is accepted or rejected
//! with a message, and a leading comment does not change which.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: &[u8]| {
    let text = String::from_utf8_lossy(input);
    let text = text.trim_start_matches('\u{feff}');
    for check in [causeway_sidecar_config::check_text, causeway_gateway_state::config::check_text] {
        let verdict = check(text).map_err(|errors| assert!(!errors.to_string().is_empty()));
        assert_eq!(check(&format!("# é\n{text}")).is_ok(), verdict.is_ok());
    }
});
