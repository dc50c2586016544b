//! Parses arbitrary bytes as a DNS query and response, over both UDP and TCP.

#![no_main]

use libfuzzer_sys::fuzz_target;
use tiercel_detection::event::DnsPacket;

fuzz_target!(|data: &[u8]| {
    for (is_answer, is_over_tcp) in [(false, false), (false, true), (true, false), (true, true)] {
        let packet = DnsPacket {
            data,
            server: [127, 0, 0, 53].into(),
            is_answer,
            is_over_tcp,
        };
        if let Some(message) = packet.parse() {
            assert!(message.name.bytes().all(|byte| byte.is_ascii_graphic()));
            assert!(message.name.ends_with(message.domain()));
        }
    }
});
