//! Checks the size and field offsets of every Rust record against the compiled objects' BTF.

#![expect(
    clippy::unwrap_used,
    reason = "an unreadable object should fail the test"
)]

use std::collections::BTreeMap;

use tiercel_ebpf::abi::{LAYOUTS, Layout};
use tiercel_ebpf::self_protection;

/// BTF format constants (Documentation/bpf/btf.rst).
const TYPE_BYTES: usize = 12;
const MEMBER_BYTES: usize = 12;
const KIND_STRUCT: u32 = 4;

/// A struct's size and member offsets.
#[derive(Debug, PartialEq)]
struct StructLayout {
    size: usize,
    members: BTreeMap<String, usize>,
}

#[test]
fn record_layouts_match_c_structs() {
    check_layouts(tiercel_ebpf::SENSOR.portable(), LAYOUTS);
    check_layouts(
        tiercel_ebpf::SELF_PROTECTION.portable(),
        self_protection::LAYOUTS,
    );
}

#[track_caller]
fn check_layouts(object: &[u8], layouts: &[Layout]) {
    let c_layouts = parse_structs(section(object, ".BTF"));
    for layout in layouts {
        let expected = StructLayout {
            size: layout.size,
            members: layout
                .fields
                .iter()
                .map(|(name, offset)| ((*name).to_owned(), *offset))
                .collect(),
        };
        let actual = c_layouts
            .get(layout.c_name)
            .unwrap_or_else(|| panic!("struct {} is not in the object", layout.c_name));
        assert_eq!(actual, &expected, "struct {}", layout.c_name);
    }
}

#[test]
fn license_allows_gpl_only_helpers() {
    for object in [
        tiercel_ebpf::SENSOR.portable(),
        tiercel_ebpf::ENFORCEMENT.portable(),
    ] {
        assert_eq!(section(object, "license"), b"Dual BSD/GPL\0");
    }
}

fn u16_at(bytes: &[u8], offset: usize) -> usize {
    usize::from(u16::from_le_bytes(
        bytes[offset..offset + 2].try_into().unwrap(),
    ))
}

fn u32_at(bytes: &[u8], offset: usize) -> u32 {
    u32::from_le_bytes(bytes[offset..offset + 4].try_into().unwrap())
}

fn u64_at(bytes: &[u8], offset: usize) -> usize {
    usize::try_from(u64::from_le_bytes(
        bytes[offset..offset + 8].try_into().unwrap(),
    ))
    .unwrap()
}

fn c_str_at(bytes: &[u8], offset: usize) -> &str {
    let end = offset + bytes[offset..].iter().position(|byte| *byte == 0).unwrap();
    std::str::from_utf8(&bytes[offset..end]).unwrap()
}

/// Returns the contents of a section in a 64-bit little-endian ELF file.
fn section<'a>(elf: &'a [u8], name: &str) -> &'a [u8] {
    let (table, entry_bytes, count, names_index) = (
        u64_at(elf, 40),
        u16_at(elf, 58),
        u16_at(elf, 60),
        u16_at(elf, 62),
    );
    let header = |index: usize| &elf[table + index * entry_bytes..][..entry_bytes];
    let content = |header: &[u8]| &elf[u64_at(header, 24)..][..u64_at(header, 32)];
    let names = content(header(names_index));
    (0..count)
        .map(header)
        .find(|header| c_str_at(names, u32_at(header, 0) as usize) == name)
        .map(content)
        .unwrap_or_else(|| panic!("the object has no section {name}"))
}

/// Returns the layout of every named struct in a BTF section.
fn parse_structs(btf: &[u8]) -> BTreeMap<String, StructLayout> {
    // Header layout: `hdr_len` at byte 4, `type_off` at 8, `type_len` at 12 and `str_off` at 16.
    let header_bytes = u32_at(btf, 4) as usize;
    let (types_offset, types_bytes) = (
        header_bytes + u32_at(btf, 8) as usize,
        u32_at(btf, 12) as usize,
    );
    let strings = &btf[header_bytes + u32_at(btf, 16) as usize..];
    let types = &btf[types_offset..types_offset + types_bytes];
    let mut layouts = BTreeMap::new();
    let mut offset = 0;
    while offset < types.len() {
        // Each type starts with three words. In `info`, bits 0-15 hold the member count, bits 24-28
        // hold the kind, and bit 31 indicates bitfields.
        let (name, info, size) = (
            u32_at(types, offset),
            u32_at(types, offset + 4),
            u32_at(types, offset + 8),
        );
        let (kind, count) = (info >> 24 & 0x1f, (info & 0xffff) as usize);
        let has_bitfields = info >> 31 != 0;
        if kind == KIND_STRUCT && name != 0 {
            let members = (0..count).map(|index| {
                let member = offset + TYPE_BYTES + index * MEMBER_BYTES;

                // A member's third word is its bit offset. With bitfields, only the low 24 bits
                // hold the offset.
                let bit_offset = if has_bitfields {
                    u32_at(types, member + 8) & 0xff_ffff
                } else {
                    u32_at(types, member + 8)
                };
                (
                    c_str_at(strings, u32_at(types, member) as usize).to_owned(),
                    bit_offset as usize / 8,
                )
            });
            let layout = StructLayout {
                size: size as usize,
                members: members.collect(),
            };
            layouts.insert(c_str_at(strings, name as usize).to_owned(), layout);
        }
        offset += TYPE_BYTES + trailing_bytes(kind, count);
    }
    layouts
}

/// Returns the size of the kind-specific data that follows a type's header.
fn trailing_bytes(kind: u32, count: usize) -> usize {
    match kind {
        // INT, VAR, DECL_TAG
        1 | 14 | 17 => 4,
        // ARRAY
        3 => 12,
        // STRUCT, UNION, DATASEC, ENUM64
        4 | 5 | 15 | 19 => count * 12,
        // ENUM, FUNC_PROTO
        6 | 13 => count * 8,
        // PTR, FWD, TYPEDEF, VOLATILE, CONST, RESTRICT, FUNC, FLOAT, TYPE_TAG
        2 | 7..=12 | 16 | 18 => 0,
        other => panic!("unknown BTF kind {other}"),
    }
}
