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
/// Versions of clang to search for, newest first. 12 is the oldest version that supports all
/// relocations of the programs.
const CLANG_VERSIONS: [u32; 10] = [21, 20, 19, 18, 17, 16, 15, 14, 13, 12];
const PACKAGES: &str = "on Debian and Ubuntu: apt-get install clang llvm libbpf-dev linux-libc-dev";

fn main() -> anyhow::Result<()> {
    println!("cargo::rerun-if-changed=src/bpf");
    println!("cargo::rerun-if-env-changed=CLANG");
    println!("cargo::rerun-if-env-changed=LLVM_STRIP");

    let directory = PathBuf::from(env::var("OUT_DIR").context("failed to read OUT_DIR")?);
    require_headers()?;
    let clang = find_clang()?;

    for name in OBJECTS {
        for (extension, define) in [
            ("bpf.o", "-UDIRECT_READS"),
            ("direct.bpf.o", "-DDIRECT_READS"),
        ] {
            let object = directory.join(name).with_extension(extension);
            compile(&clang, &format!("src/bpf/{name}.bpf.c"), define, &object)?;
            strip(&object);
        }
    }

    Ok(())
}

fn require_headers() -> anyhow::Result<()> {
    if !Path::new("/usr/include/bpf/bpf_core_read.h").exists() {
        bail!("failed to find the libbpf headers (/usr/include/bpf/bpf_core_read.h); {PACKAGES}");
    }
    Ok(())
}

/// Returns `$CLANG`, or the first clang that supports the BPF target.
fn find_clang() -> anyhow::Result<String> {
    if let Ok(clang) = env::var("CLANG") {
        return Ok(clang);
    }

    let preferred = ["clang-19".to_owned(), "clang".to_owned()];
    let others = CLANG_VERSIONS
        .iter()
        .map(|version| format!("clang-{version}"));
    preferred
        .into_iter()
        .chain(others)
        .find(|name| supports_bpf(name))
        .with_context(|| {
            format!("failed to find a clang that compiles for the BPF target; {PACKAGES}")
        })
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

/// Compiles one source file. `variant` is the option that defines or undefines `DIRECT_READS`.
fn compile(clang: &str, source: &str, variant: &str, object: &Path) -> anyhow::Result<()> {
    let arch =
        env::var("CARGO_CFG_TARGET_ARCH").context("failed to read the target architecture")?;
    let arch_define = match arch.as_str() {
        "x86_64" => "-D__TARGET_ARCH_x86",
        "aarch64" => "-D__TARGET_ARCH_arm64",
        other => {
            bail!(
                "failed to compile the BPF programs: {other} is not supported, only x86_64 and aarch64"
            )
        }
    };

    // The programs use only `asm/types.h` from this directory. That header is the same on both
    // architectures, so the directory of the build machine also serves for cross-compiling.
    let multiarch = format!("/usr/include/{}-linux-gnu", env::consts::ARCH);
    let output = Command::new(clang)
        .args(["-target", "bpf", "-mcpu=v3", "-O2", "-g"])
        .args(["-Wall", "-Wextra", "-Werror", "-Wno-unused-parameter"])
        .args(["-fno-strict-aliasing", variant, arch_define])
        .args(["-I", &multiarch])
        .args(["-c", source, "-o"])
        .arg(object)
        .output()
        .with_context(|| format!("failed to run {clang}; {PACKAGES}"))?;

    if !output.status.success() {
        bail!(
            "failed to compile {source} with {clang}:\n{}",
            String::from_utf8_lossy(&output.stderr)
        );
    }
    Ok(())
}

/// Removes the DWARF sections and keeps BTF. Without llvm-strip the object is only larger.
fn strip(object: &Path) {
    let named = env::var("LLVM_STRIP").ok().into_iter();
    let versioned = CLANG_VERSIONS
        .iter()
        .map(|version| format!("llvm-strip-{version}"));
    let mut candidates = named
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
