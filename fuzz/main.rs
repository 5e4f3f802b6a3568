//! Feeds libFuzzer's inputs to the target that `FUZZ_TARGET` names (`src/fuzzing`).
#![no_main]

use std::sync::LazyLock;

static TARGET: LazyLock<fn(&[u8])> = LazyLock::new(|| {
    let name = std::env::var("FUZZ_TARGET").expect("FUZZ_TARGET names a target");
    let found = peer::fuzzing::TARGETS.iter().find(|(known, _)| *known == name);
    found.expect("a known target").1
});

libfuzzer_sys::fuzz_target!(|data: &[u8]| TARGET(data));
