# Builds and tests a Rust program with a dependency.
repeatable=yes

prepare() {
  install -D -m 644 /dev/stdin .cargo/config.toml <<'END'
source.crates-io.replace-with = "debian"
source.debian.directory = "/usr/share/cargo/registry"
END
}

work() {
  cargo new --quiet --vcs none hello && cd hello
  cat >>Cargo.toml <<'END'
itoa = "1"
END
  cat >src/main.rs <<'END'
fn main() { println!("{}", itoa::Buffer::new().format(42)); }
#[test] fn adds() { assert_eq!(40 + 2, 42); }
END
  cargo build --quiet
  cargo test --quiet
  cargo run --quiet
}
