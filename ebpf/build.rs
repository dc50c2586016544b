//! Compiles the BPF programs, each with and without `DIRECT_READS` (see `kernel.h`).

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, bail};

const OBJECTS: [&str; 5] = [
    "sensor",
    "process_iter",
    "self_protection",
    "enforcement",
    "isolation",
];
/// The clang versions to try if neither `clang-19` nor `clang` works, newest first. Version 12 is
/// the oldest that supports all the relocations we use.
const CLANG_VERSIONS: [u32; 10] = [21, 20, 19, 18, 17, 16, 15, 14, 13, 12];
const INSTALL_HINT: &str =
    "on Debian or Ubuntu, run `apt-get install clang llvm libbpf-dev linux-libc-dev`";

fn main() -> anyhow::Result<()> {
    println!("cargo::rerun-if-changed=src/bpf");
    println!("cargo::rerun-if-env-changed=CLANG");
    println!("cargo::rerun-if-env-changed=LLVM_STRIP");

    let directory = PathBuf::from(env::var("OUT_DIR").context("failed to read OUT_DIR")?);
    require_headers()?;
    let clang = find_clang()?;

    for name in OBJECTS {
        for (extension, direct_reads_flag) in [
            ("bpf.o", "-UDIRECT_READS"),
            ("direct.bpf.o", "-DDIRECT_READS"),
        ] {
            let object = directory.join(name).with_extension(extension);
            compile(
                &clang,
                &format!("src/bpf/{name}.bpf.c"),
                direct_reads_flag,
                &object,
            )?;
            strip(&object);
        }
    }

    Ok(())
}

fn require_headers() -> anyhow::Result<()> {
    if !Path::new("/usr/include/bpf/bpf_core_read.h").exists() {
        bail!(
            "failed to find the libbpf headers (/usr/include/bpf/bpf_core_read.h); {INSTALL_HINT}"
        );
    }
    Ok(())
}

/// Returns `$CLANG`, or the first clang that supports the BPF target.
fn find_clang() -> anyhow::Result<String> {
    if let Ok(clang) = env::var("CLANG") {
        return Ok(clang);
    }

    let preferred = ["clang-19".to_owned(), "clang".to_owned()];
    let fallbacks = CLANG_VERSIONS
        .iter()
        .map(|version| format!("clang-{version}"));
    preferred
        .into_iter()
        .chain(fallbacks)
        .find(|name| supports_bpf(name))
        .with_context(|| format!("failed to find a clang with BPF target support; {INSTALL_HINT}"))
}

fn supports_bpf(clang: &str) -> bool {
    Command::new(clang)
        .arg("--print-targets")
        .output()
        .is_ok_and(|output| {
            output.status.success()
                && String::from_utf8_lossy(&output.stdout)
                    .lines()
                    .any(|line| line.trim().starts_with("bpf"))
        })
}

fn compile(
    clang: &str,
    source: &str,
    direct_reads_flag: &str,
    object: &Path,
) -> anyhow::Result<()> {
    let arch =
        env::var("CARGO_CFG_TARGET_ARCH").context("failed to read the target architecture")?;
    let arch_define = match arch.as_str() {
        "x86_64" => "-D__TARGET_ARCH_x86",
        "aarch64" => "-D__TARGET_ARCH_arm64",
        other => {
            bail!(
                "failed to compile the BPF programs: unsupported architecture {other}, expected \
                 x86_64 or aarch64"
            )
        }
    };

    // The programs only need `asm/types.h` from this directory. That header is identical on both
    // architectures, so the host's copy also works for cross-compiling.
    let multiarch = format!("/usr/include/{}-linux-gnu", env::consts::ARCH);
    let output = Command::new(clang)
        .args(["-target", "bpf", "-mcpu=v3", "-O2", "-g"])
        .args(["-Wall", "-Wextra", "-Werror", "-Wno-unused-parameter"])
        .args(["-fno-strict-aliasing", direct_reads_flag, arch_define])
        .args(["-I", &multiarch])
        .args(["-c", source, "-o"])
        .arg(object)
        .output()
        .with_context(|| format!("failed to run {clang}; {INSTALL_HINT}"))?;

    if !output.status.success() {
        bail!(
            "failed to compile {source} with {clang}:\n{}",
            String::from_utf8_lossy(&output.stderr)
        );
    }
    Ok(())
}

/// Strips the DWARF sections but keeps BTF. If llvm-strip is missing, the object still works but is
/// larger.
fn strip(object: &Path) {
    let configured = env::var("LLVM_STRIP").ok().into_iter();
    let versioned = CLANG_VERSIONS
        .iter()
        .map(|version| format!("llvm-strip-{version}"));
    let mut candidates = configured
        .chain(["llvm-strip-19".to_owned(), "llvm-strip".to_owned()])
        .chain(versioned);

    let stripped = candidates.any(|program| {
        let status = Command::new(program).arg("-g").arg(object).status();
        status.is_ok_and(|status| status.success())
    });

    if !stripped {
        println!(
            "cargo::warning=llvm-strip not found: the embedded BPF object contains debug sections"
        );
    }
}
